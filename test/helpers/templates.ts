/** A job of the model that registers the service `api` in Nomad. */
export const API = { id: "api", check: true, tags: ["http"] };

/** The `templates` of a job that has the addresses of `api` in a file. */
export const readingApi = (ChangeMode: string) => [
  {
    ChangeMode,
    EmbeddedTmpl: 'API={{ range nomadService "api" }}{{ .Address }}:{{ .Port }},{{ end }}',
  },
];
