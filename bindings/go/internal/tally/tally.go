// Package tally merges the engines' measurements into one set of series per process. The C library measures the whole
// process, but the WebAssembly module measures each client separately.
package tally

import (
	"maps"
	"slices"
	"strings"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

const (
	groupKey = "fencelock.group"
	// maxGroups limits the distinct groups of the process. The module enforces the same limit, but only per client.
	maxGroups  = 100
	otherGroup = "other"
)

// Tally holds the state that lasts between collections. Its zero value is ready to use. It is not safe for concurrent use.
type Tally struct {
	groups map[string]bool
	// levels holds every level series seen so far, so that it can be reported as 0 once its clients are gone.
	levels map[string]engine.Series
}

// Sum returns one series for each instrument and set of attributes, in a fixed order. It may modify and keep parts.
func (t *Tally) Sum(instruments []engine.Instrument, parts []engine.Series) []engine.Series {
	if t.levels == nil {
		t.groups, t.levels = map[string]bool{}, map[string]engine.Series{}
	}
	kinds := map[string]string{}
	for _, instrument := range instruments {
		kinds[instrument.Name] = instrument.Kind
	}
	sums := map[string]engine.Series{}
	for key, level := range t.levels {
		level.Values = []float64{0}
		sums[key] = level
	}
	for _, part := range parts {
		t.limitGroup(part.Attributes)
		key := keyOf(part)
		sum, isKnown := sums[key]
		switch {
		case !isKnown:
			sum = part
		case kinds[part.Name] == engine.Histogram:
			sum.Values = append(sum.Values, part.Values...)
		default:
			sum.Values[0] += part.Values[0]
		}
		sums[key] = sum
		if kinds[part.Name] == engine.Level {
			t.levels[key] = sum
		}
	}
	all := make([]engine.Series, 0, len(sums))
	for _, key := range slices.Sorted(maps.Keys(sums)) {
		all = append(all, sums[key])
	}
	return all
}

// limitGroup replaces the group attribute with "other" if the group would exceed maxGroups.
func (t *Tally) limitGroup(attributes map[string]string) {
	group, has := attributes[groupKey]
	switch {
	case !has || t.groups[group] || group == engine.DefaultGroup || group == otherGroup:
	case len(t.groups) < maxGroups:
		t.groups[group] = true
	default:
		attributes[groupKey] = otherGroup
	}
}

func keyOf(series engine.Series) string {
	texts := []string{series.Name}
	for _, name := range slices.Sorted(maps.Keys(series.Attributes)) {
		texts = append(texts, series.Attributes[name])
	}
	// The separator can't occur in UTF-8.
	return strings.Join(texts, "\xff")
}
