package worker

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestWatchdog(t *testing.T) {
	const minute = time.Minute
	for name, test := range map[string]struct {
		layers    []time.Duration
		unhealthy bool
		want      error
	}{
		"a pass that takes hours": {slices.Repeat([]time.Duration{4 * minute}, 48), false, nil},
		"a machine that slows":    {[]time.Duration{4 * minute, 15 * minute}, false, nil},
		"a stall that ends":       {[]time.Duration{time.Second, 6 * minute}, true, nil},
		"a layer that never ends": {[]time.Duration{time.Second, 11 * minute}, true, ErrHung},
		"a hang before any layer": {[]time.Duration{11 * minute}, true, ErrHung},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var d watchdog
				returned := make(chan struct{})
				run := func(context.Context) error {
					defer close(returned)
					end := d.watch(10 * minute)
					for _, took := range test.layers {
						d.progress()
						time.Sleep(took)
					}
					end()
					time.Sleep(3 * time.Hour) // An idle worker has not hung.
					return nil
				}

				unhealthy := false
				err := d.guard(t.Context(), run, func(reason error) { unhealthy = unhealthy || reason != nil })
				assert.ErrorIs(t, err, test.want)
				assert.Equal(t, test.unhealthy, unhealthy)
				<-returned
			})
		})
	}
}
