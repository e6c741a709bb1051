// The shop's settings, and the rules that a valid set of them follows.

export const PREFIX = 'config/shop/';

/** @typedef {{ greeting: string, minOrder: number, maxOrder: number }} Settings */

/**
 * Reads all settings from one revision. Throws if any of them is missing or invalid.
 *
 * @param {import('coracle-client').Mirror} mirror
 * @returns {Settings}
 */
export function readSettings(mirror) {
  /** @param {string} name */
  const text = (name) => {
    const value = mirror.get(PREFIX + name);
    if (!value) throw new Error(`${name} is missing`);
    return value.text();
  };
  /** @param {string} name */
  const count = (name) => {
    if (!/^\d{1,6}$/.test(text(name))) throw new Error(`${name} must be a whole number, but is "${text(name)}"`);
    return Number(text(name));
  };
  const settings = { greeting: text('greeting'), minOrder: count('min-order'), maxOrder: count('max-order') };
  if (settings.minOrder > settings.maxOrder) throw new Error('min-order must not be greater than max-order');
  return settings;
}
