// Points the links that leave docs/, such as the one to the changelog, at the files of the checkout.
// mdBook writes them as if the book were in docs/, and replaces their `.md` with `.html`.
{
  // mdBook defines `path_to_root` on every page.
  const book = new URL(path_to_root || ".", location.href);
  // Relative to target/book. For a published book, use the URL at which the Git host shows the files.
  const checkout = new URL("../../", book);
  const parent = new URL("..", book).href;
  for (const link of document.querySelectorAll('main a[href^="../"]')) {
    if (!link.href.startsWith(book.href)) {
      link.href = new URL(link.href.slice(parent.length).replace(/\.html(?=#|$)/, ".md"), checkout);
    }
  }
}
