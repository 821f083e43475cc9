package connlimit

import "time"

// logInterval is the shortest time between two log lines about refusals of one kind.
const logInterval = 10 * time.Second

// LogLimiter counts the refusals of one kind. The zero value is ready to use. The owner's lock guards
// it.
type LogLimiter struct {
	count  int       // refusals since the last log line
	logged time.Time // when that was; zero before the first
}

// Add counts a refusal. If it is time for the next log line, Add returns the number of refusals
// since the last one, this one included, and the caller logs it; else it returns 0.
func (c *LogLimiter) Add() int {
	c.count++
	now := time.Now()
	if now.Sub(c.logged) < logInterval {
		return 0
	}
	n := c.count
	c.logged, c.count = now, 0
	return n
}
