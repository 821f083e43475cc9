package format

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestFormat(t *testing.T) {
	for _, c := range [][2]string{
		{Count(1, "batch"), "1 batch"},
		{Count(1200, "batch"), "1,200 batches"},
		{Bytes(9_999), "9999 bytes"},
		{Bytes(529_665), "529.7 KB"},
		{Bytes(242e6), "242.0 MB"},
		{Bytes(3e9), "3.0 GB"},
		{Duration(4.24), "4.2s"},
		{Duration(42), "42s"},
		{Duration(59.7), "1m00s"},
		{Duration(3599.7), "1h00m"},
		{Duration(3900), "1h05m"},
		{Duration(50 * 3600), "2d02h"},
		{Duration(1e18), "years"},
	} {
		assert.Equal(t, c[1], c[0])
	}
}
