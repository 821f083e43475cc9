package server

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestQuota(t *testing.T) {
	q := newQuota("slots", 64, 4)
	var releases []func()
	fill := func(principalAt func(i int) principal) (taken int) {
		for ; ; taken++ {
			release, err := q.acquire(principalAt(taken))
			if err != nil {
				return taken
			}
			releases = append(releases, release)
		}
	}

	assert.Equal(t, 4, fill(func(int) principal { return principal{"key", "token"} }), "one key")
	assert.Equal(t, 28, fill(func(i int) principal { return principal{fmt.Sprint(i), "token"} }), "its token")
	assert.Equal(t, 16, fill(func(int) principal { return principal{key: "shared"} }), "a shared certificate")
	assert.Equal(t, 16, fill(func(int) principal { return principal{} }), "without TLS")

	for _, release := range releases {
		release()
		release()
	}
	assert.Zero(t, q.used)
	assert.Empty(t, q.byKey)
	assert.Empty(t, q.byOwner)
}
