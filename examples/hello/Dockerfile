FROM public.ecr.aws/docker/library/node:26-alpine
COPY server.mjs relay.mjs /app/
USER node
CMD ["node", "/app/server.mjs"]
