/** Returns the path of the native program `raftmap`. If there is none for this machine, throws an error that says what to install. */
export function program(): string;
