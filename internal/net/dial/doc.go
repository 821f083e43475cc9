// Package dial opens all connections within a cluster: between workers, coordinator replicas and
// clients.
//
// Names are resolved on every dial, so address changes are picked up. Addresses are tried in order
// with a timeout, and TLS always verifies the configured name. Proxy environment variables are
// ignored, except by [Web]. Retrying is left to the caller.
package dial
