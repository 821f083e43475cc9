package auth

// These helpers are exported for the tests that run a coordinator, which imports this package.
var (
	Start      = start
	NewCA      = newCA
	NewLeaf    = newLeaf
	NewClock   = newClock
	WriteFiles = files
	MustOpen   = open
	Echo       = echo
)

func (c *Transport) SetServerNames(names map[Role]string) { c.serverNames = names }
