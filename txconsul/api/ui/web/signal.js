// A value outside the components, which they and other modules can follow.
import { useEffect, useState } from "./vendor/preact-htm.js";

export class Signal {
  #listeners = new Set();

  constructor(value) {
    this.value = value;
  }

  set(value) {
    if (value === this.value) return;
    this.value = value;
    for (const listener of [...this.#listeners]) listener(value);
  }

  // Returns the function that ends it.
  listen(listener) {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }
}

export function useSignal(signal) {
  const [, show] = useState(() => signal.value);
  useEffect(() => {
    const changed = () => show(() => signal.value);
    changed(); // since the component was rendered
    return signal.listen(changed);
  }, [signal]);
  return signal.value;
}
