// Package hub downloads models and datasets from the Hugging Face Hub.
//
// It shares its cache with Python's huggingface_hub:
//
//	models--google-t5--t5-small/refs/main           commit hash of main
//	models--google-t5--t5-small/snapshots/COMMIT/   symlinks to blobs
//	models--google-t5--t5-small/blobs/ETAG          file contents, named by digest
//	.locks/models--google-t5--t5-small/ETAG.lock    held during a download
//
// Like huggingface_hub 1.x, it resolves the revision and lists its files, then sends a HEAD request
// for each file's size and digest and a GET request that may redirect to LFS storage.
package hub
