// The list of notable events. A click shows the moment of an event.

import { button, fill, h } from "../lib/dom.js";
import { texts } from "../texts/raft.js";

export class NoteList {
  #player;
  #rows = new WeakMap();
  #current;
  element = h("ol", { class: "notes unmarked", tabindex: 0, "aria-label": texts.events });

  constructor(player) {
    this.#player = player;
  }

  draw() {
    const { recording, position } = this.#player;
    const current = recording.notes.findLast(({ number }) => number <= position);
    const rows = recording.notes.map((note) => {
      if (!this.#rows.has(note)) this.#rows.set(note, this.#row(note));
      const row = this.#rows.get(note);
      row.classList.toggle("ahead", note.number > position);
      row.classList.toggle("current", note.number === current?.number);
      row.firstChild.disabled = note.number < recording.first;
      return row;
    });
    fill(this.element, rows.length ? rows : h("li", { class: "hint" }, texts.noEvents));
    // The list must not move under the pointer.
    if (current !== this.#current && !(this.#player.isPlaying && this.element.matches(":hover")))
      this.#reveal(this.#rows.get(current) ?? this.element.firstChild);
    this.#current = current;
  }

  #reveal({ offsetTop, offsetHeight }) {
    const { scrollTop, clientHeight } = this.element;
    if (offsetTop < scrollTop || offsetTop + offsetHeight > scrollTop + clientHeight)
      this.element.scrollTop = offsetTop - (clientHeight - offsetHeight) / 2;
  }

  #row({ number, at, kind, sentence }) {
    const parts = [
      h("span", { class: "when" }, texts.time(at, this.#player.isLive)),
      h("i", { "data-note": kind }),
      h("span", {}, sentence),
    ];
    return h(
      "li",
      {},
      button(parts, () => this.#player.stopAt(number)),
    );
  }
}
