// Says how old the content of a panel is. Every panel that is not known to be current has such an element.

import { texts } from "../texts/common.js";
import { Component } from "./dom.js";

export class DataAge extends Component {
  #words;
  #time = null;

  /** `words` returns the text for a number of seconds. */
  constructor(words = texts.updatedAgo) {
    super();
    this.#words = words;
  }

  start() {
    this.ariaLive = "off"; // it may be part of a status
    const timer = setInterval(() => this.show(this.#time), 1000);
    this.signal.addEventListener("abort", () => clearInterval(timer));
    this.show(this.#time);
  }

  /** Show the age of what was current at a time of `Date.now()`. Null shows nothing. */
  show(time = Date.now()) {
    this.#time = time;
    this.hidden = time === null;
    this.title = this.hidden ? "" : texts.moment(time);
    this.textContent = this.hidden ? "" : this.#words(Math.max(Math.floor((Date.now() - time) / 1000), 0));
  }
}

customElements.define("data-age", DataAge);
