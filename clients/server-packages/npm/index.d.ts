/**
 * Returns the absolute path of the `coracle` binary: `CORACLE_BIN` if it is set, and otherwise the
 * binary in this platform's package. Throws an error that says what to do if neither is available.
 */
export function binaryPath(): string;
