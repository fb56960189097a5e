/** The image of launch templates for which nobody has named one. */
export const DEFAULT_IMAGE = "ami-00000000000000001";

/** The launch template of a group, and which version of it the group uses. */
export class LaunchTemplate {
  readonly id: string;
  latest = 1;
  /** The version that the group names. A new version then changes nothing for it. @default `$Latest` */
  pinned: number | undefined;
  /** The versions by the client tokens of the calls that made them. */
  readonly tokens = new Map<string, number>();
  /** The images of the versions that have another one than the version before. */
  readonly #images = new Map<number, string>();
  /** The source of each version that `addVersion` has made. */
  readonly #sources = new Map<number, number>();

  constructor(id: string) {
    this.id = id;
  }

  /** The version that the group launches. */
  get used(): number {
    return this.pinned ?? this.latest;
  }

  /** As a group's description has it. */
  get specification() {
    return { LaunchTemplateId: this.id, Version: String(this.pinned ?? "$Latest") };
  }

  imageOf(version = this.used): string {
    return this.#images.get(version) ?? (version > 1 ? this.imageOf(version - 1) : DEFAULT_IMAGE);
  }

  /** Stands for all settings but the image. A version that `addVersion` has not made has settings of its own. */
  userDataOf(version: number): string {
    const source = this.#sources.get(version);
    return source ? this.userDataOf(source) : btoa(`settings ${version}`);
  }

  /** Copies a version with another image. @returns the number of the new version. */
  addVersion(imageId: string, source = this.latest): number {
    this.latest += 1;
    this.#sources.set(this.latest, source);
    this.#images.set(this.latest, imageId);
    return this.latest;
  }

  /** The number of a version that exists. */
  find(version: string | undefined): number | undefined {
    if (version === "$Latest") return this.latest;
    const number = version === undefined || version === "$Default" ? 1 : Number(version);
    return number >= 1 && number <= this.latest ? number : undefined;
  }
}
