package nn

import "math"

// NewSmallSession returns a session with the given numbers of cache rows.
func NewSmallSession(m *Model, sourceRows, kvRows int) *Session {
	s := newSession(m, m.pass.Engine.NewWorkspace(), sourceRows, kvRows)
	s.stepElems = math.MaxInt
	return s
}

func (s *Session) Depth() int     { return s.depth }
func (s *Session) Nested() int    { return len(s.nested) }
func (s *Session) UsedSpans() int { return len(s.sourceRows.used) + len(s.kvRows.used) }
