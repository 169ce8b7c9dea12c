// What the browser keeps for these pages, as JSON. Storage can be disabled or full: then a value lasts until the page is
// left. area: "localStorage", or "sessionStorage" for one window.
const unsaved = new Map();

export function load(area, name) {
  if (unsaved.has(name)) return unsaved.get(name);
  try {
    return JSON.parse(window[area].getItem(name));
  } catch {
    return null; // disabled, or written by another program
  }
}

export function forget(area, name) {
  unsaved.delete(name);
  try {
    window[area].removeItem(name);
  } catch {
    /* disabled: nothing is there */
  }
}

export function keep(area, name, value) {
  unsaved.delete(name);
  try {
    window[area].setItem(name, JSON.stringify(value));
  } catch {
    forget(area, name); // the old value must not come back
    unsaved.set(name, value);
  }
}

// The names of the values that begin so.
export function namesFrom(area, beginning) {
  const names = [...unsaved.keys()];
  try {
    names.push(...Object.keys(window[area]));
  } catch {
    /* disabled */
  }
  return names.filter((name) => name.startsWith(beginning));
}
