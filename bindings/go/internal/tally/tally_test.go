package tally

import (
	"fmt"
	"testing"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

var instruments = []engine.Instrument{
	{Name: "counter", Kind: engine.Counter}, {Name: "histogram", Kind: engine.Histogram}, {Name: "level", Kind: engine.Level},
}

func part(name, group string, value float64) engine.Series {
	return engine.Series{Name: name, Attributes: map[string]string{groupKey: group}, Values: []float64{value}}
}

func TestPartsAreAddedUpAndALevelOutlivesItsClients(t *testing.T) {
	var tally Tally
	var parts []engine.Series
	for _, one := range instruments {
		parts = append(parts, part(one.Name, "a", 1), part(one.Name, "a", 2))
	}
	first, second := tally.Sum(instruments, parts), tally.Sum(instruments, nil)
	if got := fmt.Sprint(first[0].Values, first[1].Values, first[2].Values, second); got !=
		"[3] [1 2] [3] [{level map[fencelock.group:a] [0]}]" {
		t.Fatal(got)
	}
}

func TestTheGroupLimitAppliesAcrossClients(t *testing.T) {
	var tally Tally
	var parts []engine.Series
	for client := range 1000 {
		parts = append(parts, part("level", fmt.Sprint(client), 1))
	}
	all := tally.Sum(instruments, parts)
	if other := all[len(all)-1]; len(all) != 101 || other.Attributes[groupKey] != "other" || other.Values[0] != 900 {
		t.Fatal(len(all), other)
	}
}
