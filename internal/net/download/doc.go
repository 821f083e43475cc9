// Package download implements resumable, verified and atomic downloads.
//
// [Fetch] reads from a [Source], such as an HTTP server or a coordinator stream, into
// NAME.incomplete, and renames the file once its size and digest match. An interrupted download
// resumes, even in another process. Concurrent downloads of one file are deduplicated with a file
// lock.
//
// [Cache] stores downloads in a size-limited directory shared between processes.
package download
