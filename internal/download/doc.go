// Package download brings files over a network, whole or not at all.
//
// [Fetch] is the receiving end. Who gives the bytes is a [Source]: a stream of the coordinator, an
// HTTP server. A file gets its name once it has the size and the digest that were announced. What
// has come of it before lies beside it, as NAME.incomplete, and the next attempt goes on from
// there, also that of another process. Processes that want the same file at the same time fetch it
// once: the others wait.
//
// [Cache] keeps what was fetched, in a directory that several processes share, and removes what
// was used least recently where it grows beyond its bound.
package download
