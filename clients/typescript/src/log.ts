/** Reports what happens in the background, where no caller can receive an error. */

export function warn(message: string): void {
  console.warn(`coracle: ${message}`);
}
