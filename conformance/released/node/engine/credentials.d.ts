export interface Credentials {
    username?: string | null | undefined;
    password: string;
}
export type CredentialsFunction = () => Credentials | PromiseLike<Credentials>;
