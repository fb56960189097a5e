const fail = (name: string) => Promise.reject(Object.assign(new Error(name), { name }));

/** The CDK's bucket for assets, with S3's conditional writes. It has room for one object. */
export class AssetBucket {
  exists = true;
  text: string | undefined;
  #version = 0;

  get record() {
    return JSON.parse(this.text ?? "{}");
  }

  /** @returns undefined for a call about another bucket. */
  answer({ constructor: { name }, input: { Bucket, Body, IfMatch, IfNoneMatch } }) {
    if (!Bucket?.startsWith("cdk-hnb659fds-assets-")) return undefined;
    if (!this.exists) return fail("NoSuchBucket");
    const { text } = this;
    const ETag = `"${this.#version}"`;
    const isRead = name === "GetObjectCommand";
    if (text === undefined && (isRead || IfMatch)) return fail("NoSuchKey");
    if (isRead) return Promise.resolve({ ETag, Body: { transformToString: async () => text } });
    if (IfMatch ? IfMatch !== ETag : IfNoneMatch && text) return fail("PreconditionFailed");
    this.text = Body;
    this.#version++;
    return Promise.resolve({});
  }
}
