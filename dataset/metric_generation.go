package dataset

import (
	"math"
	"regexp"
	"strings"

	"github.com/dptune/dpt/dataset/internal/pystr"
)

// rougeWords tokenizes like rouge_score without stemming: tokens are runs of lowercase ASCII
// letters and digits.
func rougeWords(text string) []string {
	return strings.FieldsFunc(pystr.Lower(text), func(c rune) bool {
		return (c < 'a' || c > 'z') && (c < '0' || c > '9')
	})
}

// harmonic returns the harmonic mean of precision and recall.
func harmonic(hits, predicted, wanted int) float64 {
	if hits == 0 {
		return 0
	}
	precision := float64(hits) / float64(predicted)
	recall := float64(hits) / float64(wanted)
	return 2 * precision * recall / (precision + recall)
}

// rougeN returns the n-gram F-measure.
func rougeN(n int) func(answer, prediction string) float64 {
	return func(a, p string) float64 {
		answer := rougeWords(a)
		prediction := rougeWords(p)
		wanted := map[string]int{}
		predicted := map[string]int{}
		countNGrams(wanted, answer, n)
		countNGrams(predicted, prediction, n)
		hits := 0
		for s, k := range wanted {
			hits += min(k, predicted[s])
		}
		return harmonic(hits, len(prediction)-n+1, len(answer)-n+1)
	}
}

// rougeL returns the F-measure of the longest common subsequence.
func rougeL(a, p string) float64 {
	answer := rougeWords(a)
	prediction := rougeWords(p)
	return harmonic(len(commonSubsequence(answer, prediction)), len(prediction), len(answer))
}

// rougeLsum returns the summary-level F-measure (Lin, 2004, section 3.2). It splits the texts into
// sentences itself, because T5 cannot write the line breaks by which rouge_score finds them.
func rougeLsum(a, p string) float64 {
	prediction := rougeWords(p)
	unused := map[string]int{}
	hits := 0
	countNGrams(unused, prediction, 1)

	predicted := sentenceWords(p)
	for _, sentence := range sentenceWords(a) {
		union := map[int]bool{}
		for _, other := range predicted {
			for _, i := range commonSubsequence(sentence, other) {
				if !union[i] && unused[sentence[i]] > 0 {
					union[i] = true
					unused[sentence[i]]--
				}
			}
		}
		hits += len(union)
	}

	return harmonic(hits, len(prediction), len(rougeWords(a)))
}

// commonSubsequence returns the indices in a of a longest common subsequence, last first. It breaks
// ties as rouge_score does.
func commonSubsequence(a, b []string) (indices []int) {
	lengths := [][]int32{make([]int32, len(b)+1)}
	for i := range a {
		row := make([]int32, len(b)+1)
		for j := range b {
			row[j+1] = max(row[j], lengths[i][j+1])
			if a[i] == b[j] {
				row[j+1] = lengths[i][j] + 1
			}
		}
		lengths = append(lengths, row)
	}

	i, j := len(a), len(b)
	for i > 0 && j > 0 {
		switch {
		case a[i-1] == b[j-1]:
			indices = append(indices, i-1)
			i--
			j--
		case lengths[i][j-1] > lengths[i-1][j]:
			j--
		default:
			i--
		}
	}

	return indices
}

// countNGrams adds the n-grams of words to counts. Words must not contain spaces.
func countNGrams(counts map[string]int, words []string, n int) {
	for i := 0; i+n <= len(words); i++ {
		counts[strings.Join(words[i:i+n], " ")]++
	}
}

// bleuOrder is the maximum n-gram order.
const bleuOrder = 4

// bleuFractions counts BLEU's fractions: the matched and total n-grams of each order, and then the
// lengths of the predictions and of the references.
const bleuFractions = bleuOrder + 1

// bleu counts corpus BLEU with sacrebleu's defaults: the 13a tokenizer and exponential smoothing.
func bleu(s *Split, predictions []string, add counter) {
	for i, p := range predictions {
		words := bleuWords(p)
		wanted := map[string]int{}
		nearest := -1
		for _, a := range s.Eval[i].Answers {
			answer := bleuWords(a)
			gap := distance(len(answer), len(words))
			nearestGap := distance(nearest, len(words))
			winsTie := gap == nearestGap && len(answer) < nearest
			if nearest < 0 || gap < nearestGap || winsTie {
				nearest = len(answer)
			}

			counts := map[string]int{}
			for n := 1; n <= bleuOrder; n++ {
				countNGrams(counts, answer, n)
			}

			for sequence, k := range counts {
				wanted[sequence] = max(wanted[sequence], k)
			}
		}

		for n := range bleuOrder {
			counts := map[string]int{}
			countNGrams(counts, words, n+1)
			var hits, total int
			for sequence, k := range counts {
				hits += min(k, wanted[sequence])
				total += k
			}
			add(i, n, float64(hits), float64(total))
		}
		add(i, bleuOrder, float64(len(words)), float64(max(nearest, 0)))
	}
}

func distance(a, b int) int { return max(a-b, b-a) }

// bleuOf computes BLEU in percent from the sums of its fractions.
func bleuOf(sums []fraction) float64 {
	if sums[0].part == 0 { // No longer n-gram can match either.
		return 0
	}

	var logs float64
	smoothing := 1.0
	for _, grams := range sums[:bleuOrder] {
		if grams.whole == 0 {
			return 0
		}
		precision := grams.part / grams.whole
		if grams.part == 0 {
			smoothing *= 2
			precision = 1 / (smoothing * grams.whole)
		}
		logs += math.Log(precision)
	}

	brevity := 1.0
	if length := sums[bleuOrder]; length.part < length.whole {
		brevity = math.Exp(1 - length.whole/length.part)
	}
	return 100 * brevity * math.Exp(logs/bleuOrder)
}

// These are the rules of sacrebleu's 13a tokenizer.
var (
	bleuEntities = [][2]string{{"&quot;", `"`}, {"&amp;", "&"}, {"&lt;", "<"}, {"&gt;", ">"}}
	bleuRules    = []struct {
		find    *regexp.Regexp
		replace string
	}{
		{regexp.MustCompile("([{-~\\[-` -&(-+:-@/])"), " $1 "},
		{regexp.MustCompile(`([^0-9])([.,])`), "$1 $2 "},
		{regexp.MustCompile(`([.,])([^0-9])`), " $1 $2"},
		{regexp.MustCompile(`([0-9])(-)`), "$1 $2 "},
	}
)

// bleuWords tokenizes text like sacrebleu.
func bleuWords(text string) []string {
	text = strings.ReplaceAll(strings.TrimRightFunc(text, pystr.IsSpace), "<skipped>", "")
	text = strings.ReplaceAll(strings.ReplaceAll(text, "-\n", ""), "\n", " ")
	for _, e := range bleuEntities { // The order matters: "&amp;lt;" becomes "<".
		text = strings.ReplaceAll(text, e[0], e[1])
	}
	text = " " + text + " "
	for _, rule := range bleuRules {
		text = rule.find.ReplaceAllString(text, rule.replace)
	}
	return strings.FieldsFunc(text, pystr.IsSpace)
}
