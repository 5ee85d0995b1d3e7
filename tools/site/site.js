// The search reads a leading hyphen as an operator, and would find nothing for a flag such as --dry-run.
document.querySelector(".md-search__input").addEventListener("input", ({ target }) => {
  target.value = target.value.replace(/(^|\s)--(?=\w)/g, "$1");
});
