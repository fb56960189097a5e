FROM public.ecr.aws/docker/library/node:24-alpine
COPY server.mjs relay.mjs /app/
USER node
CMD ["node", "/app/server.mjs"]
