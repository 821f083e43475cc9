package dataset

import (
	"slices"
	"strings"
)

// These metrics compare a target and a prediction as sets of items. They pool the counts of all
// examples, like scikit-learn's micro average, and an undefined score is 0.
const itemF1, itemPrecision, itemRecall = "item_f1", "item_precision", "item_recall"

// itemMetrics returns the default metrics of targets that are lists.
func itemMetrics() []string { return []string{itemF1, itemPrecision, itemRecall, "exact_match"} }

// itemCounts counts distinct items.
type itemCounts struct{ hits, predicted, actual float64 }

func (c itemCounts) precision() fraction { return fraction{c.hits, c.predicted} }
func (c itemCounts) recall() fraction    { return fraction{c.hits, c.actual} }
func (c itemCounts) f1() fraction        { return fraction{2 * c.hits, c.predicted + c.actual} }

// overItems returns a metric that pools a fraction of each example's counts.
func overItems(score func(itemCounts) fraction) func(*Split, []string, counter) {
	return func(s *Split, predictions []string, add counter) {
		for i, e := range s.Eval {
			if len(e.Answers) == 0 {
				continue
			}

			actual := itemsOf(e.Answers[0], e.compoundItems)
			predicted := itemsOf(predictions[i], e.compoundItems)
			c := itemCounts{predicted: float64(len(predicted)), actual: float64(len(actual))}
			for item := range predicted {
				c.hits += oneIf(actual[item])
			}
			f := score(c)
			add(i, 0, f.part, f.whole)
		}
	}
}

// itemsOf splits a list at each separator, except within the compound items.
func itemsOf(list string, compound []string) map[string]bool {
	items := map[string]bool{}
	for rest := list + listSeparator; rest != ""; {
		length := strings.Index(rest, listSeparator)
		for _, item := range compound {
			after, found := strings.CutPrefix(rest, item)
			if found && len(item) > length && strings.HasPrefix(after, listSeparator) {
				length = len(item)
			}
		}

		items[strings.TrimSpace(rest[:length])] = true
		rest = rest[length+len(listSeparator):]
	}

	delete(items, "")
	return items
}

// maxCompoundItems limits the time that itemsOf takes for each item.
const maxCompoundItems = 100

// compoundItems returns the items that contain the separator, such as "Washington, D.C.".
func compoundItems(items []string) []string {
	isSimple := func(item string) bool { return !strings.Contains(item, listSeparator) }
	compound := slices.DeleteFunc(slices.Clone(items), isSimple)
	return append([]string(nil), compound[:min(len(compound), maxCompoundItems)]...)
}
