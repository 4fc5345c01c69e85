// A table that sorts, and shows one page of its rows. So 10,000 rows cost little more than 50.

import { get, poll } from "./api.js";
import { button, card, h, muted, patch, say } from "./dom.js";
import { count, sentence } from "./format.js";

const collator = new Intl.Collator("en", { numeric: true });

function compare(a, b) {
  return typeof a === "string" ? collator.compare(a, b) : (a ?? -1) - (b ?? -1);
}

/** A column of numbers. A column that is `wide` is left out on a narrow screen. */
export function numbers(title, key, format = count, style = "") {
  return { title, key, cell: (row) => format(row[key]), style: `number ${style}` };
}

/** Lets a keyboard scroll what doesn't fit. */
export const scroller = (...parts) =>
  h("div", { class: "scroll", tabindex: 0 }, h("table", {}, ...parts));

/** A column has a `title` and a function `cell`. It may have a `style`, and a `key` to sort by. */
export class Table {
  #options;
  #answer = { rows: [] };
  #page = 0;
  #sort;
  #headings;
  #body = h("tbody");
  #empty = h("p", { class: "note" }, h("span", { class: "loading" }, "Loading…"));
  #place = muted();
  #back = button("Previous", () => this.#turn(this.#page - 1));
  #on = button("Next", () => this.#turn(this.#page + 1));
  #pager = h("div", { class: "bar", hidden: true }, this.#place, this.#back, this.#on);
  #filter = h("input", {
    type: "search",
    placeholder: "Filter",
    maxlength: 249,
    input: () => this.#turn(0),
  });

  /** With `nameOf`, rows can be filtered by that text. `empty` stands in place of no rows. */
  constructor({ title, columns, empty, nameOf, tools, largestFirst, pageRows = 50 }) {
    this.#options = { columns, empty, nameOf, pageRows };
    this.#sort = { key: largestFirst, sign: -1 };
    this.#filter.ariaLabel = `Filter ${title.toLowerCase()}`;
    this.#headings = columns.map((column) => {
      const text = column.key ? button(column.title, () => this.#sortBy(column)) : column.title;
      return h("th", { scope: "col", class: column.style }, text);
    });
    const table = scroller(h("thead", {}, h("tr", {}, this.#headings)), this.#body);
    this.element = card(title, [nameOf && this.#filter, tools], table, this.#empty, this.#pager);
  }

  /** The node gets it too, to find rows that it has omitted. */
  get filter() {
    return this.#filter.value.trim().toLowerCase();
  }

  show(answer) {
    this.#answer = answer;
    this.#turn(this.#page);
  }

  #sortBy({ key, style }) {
    const first = style?.includes("number") ? -1 : 1;
    this.#sort = { key, sign: this.#sort.key === key ? -this.#sort.sign : first };
    this.#turn(0);
  }

  #turn(page) {
    const { columns, empty, nameOf, pageRows } = this.#options;
    const [{ key, sign }, { omitted }, filter] = [this.#sort, this.#answer, this.filter];
    const rows = this.#answer.rows.filter(
      (row) => !filter || nameOf(row).toLowerCase().includes(filter),
    );
    if (key) rows.sort((a, b) => sign * compare(a[key], b[key]));
    this.#headings.forEach((heading, at) => {
      const order = sign > 0 ? "ascending" : "descending";
      heading.ariaSort = key && columns[at].key === key ? order : null;
    });

    this.#page = Math.max(0, Math.min(page, Math.ceil(rows.length / pageRows) - 1));
    const first = this.#page * pageRows;
    const end = Math.min(first + pageRows, rows.length);
    const cells = (row) =>
      columns.map(({ title, cell, style }) =>
        h("td", { class: style, "data-title": title }, cell(row)),
      );
    patch(
      this.#body,
      rows.slice(first, end).map((row) => h("tr", {}, cells(row))),
    );

    say(
      this.#empty,
      rows.length
        ? ""
        : filter
          ? "Nothing fits the filter."
          : sentence(this.#answer.empty) || empty,
    );
    const more = omitted
      ? `, and ${count(omitted)} more${nameOf ? " that the filter finds" : ""}`
      : "";
    say(this.#place, `${count(first + 1)}–${count(end)} of ${count(rows.length)}${more}`);
    this.#pager.hidden = rows.length <= pageRows && !omitted;
    this.#back.disabled = first === 0;
    this.#on.disabled = end === rows.length;
  }
}

/** A table that shows the answer to a request again and again, below what goes wrong with that. */
export function polledTable(options, request, query, signal) {
  const table = new Table(options);
  const alert = poll(signal, async () => {
    const answer = await get(request, { ...query, filter: table.filter }, signal);
    table.show(answer);
    return answer.problem;
  });
  return [alert, table.element];
}

/** Returns a table that is hidden while it has no rows, and a function to fill it. */
export function occasional(title, columns) {
  const table = new Table({ title, columns, pageRows: 10 });
  table.element.classList.add("stacked");
  const show = (rows) => {
    table.element.hidden = !rows?.length;
    table.show({ rows: rows ?? [] });
  };
  show();
  return [table.element, show];
}
