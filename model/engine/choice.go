package engine

// Choice tells [Engine.Choose] which candidates for the next token to take from one row of logits.
type Choice struct {
	// Forbidden and Penalized list columns, of which none appears twice. The forbidden ones count as −∞.
	Forbidden, Penalized []int32

	// Without a Draw, the candidates are the Best largest logits of the other columns, in descending
	// order and with ties in that of their columns. The penalized columns follow, so that the caller can
	// apply a penalty exactly.
	Best int
	// With a Draw, the only candidate is a random column, and its Logit is undefined.
	Draw *Draw
}

// Candidates returns the number of the row's candidates.
func (c *Choice) Candidates() int {
	if c.Draw != nil {
		return 1
	}
	return c.Best + len(c.Penalized)
}

// Draw describes a sample from the softmax of a row. The settings apply in the order of their fields.
// Both filters keep every column that ties with the last one.
//
// The sample is the column with the largest ratio of its probability to an exponential variate, which is a
// hash of the seed and the column. Unlike with a cumulative distribution, rounding then changes the result
// only in a near tie, so all engines draw the same token.
type Draw struct {
	Penalty     float64 // divides the penalized logits that are positive, and multiplies the others
	Temperature float64 // divides all logits
	TopK        int     // keeps that many of the largest logits; 0 keeps all
	TopP        float64 // keeps the fewest columns that have that share of the remaining probability
	Seed        uint64
}

// Candidate is a column of a row of logits. If Logit is −∞, the row has run out of other values, and
// Column is arbitrary. A row that holds a NaN has the Column −1 in its first candidate.
type Candidate struct {
	Column int32
	Logit  float64
}
