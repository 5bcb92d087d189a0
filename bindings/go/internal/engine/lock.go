package engine

import (
	"math"
	"time"
)

// Lock holds the name and the options of a lock.
type Lock struct {
	Name string
	// Options are those that the program has given. If a name comes twice, the last value counts.
	Options []Option
	// Tick is set for a job that runs once per tick. A finished job is remembered for Keep; 0 means the default.
	Tick *string
	Keep time.Duration
	// IsTry is true for a single attempt whose Timeout needs no Holder, which saves a request.
	IsTry bool
}

// Option is an option of a lock, by its name in the table of core/src/base/options.rs.
type Option struct {
	Name string
	// Number is a time in ms, a count, or 0 or 1. It is the value unless IsText is true.
	Number float64
	Text   string
	IsText bool
}

// TimeOption rounds up to whole ms, so that a short duration does not become zero.
func TimeOption(name string, d time.Duration) Option {
	if d == Forever {
		return Option{Name: name, Number: math.Inf(1)}
	}
	return Option{Name: name, Number: math.Ceil(float64(max(d, 0)) / float64(time.Millisecond))}
}

func CountOption(name string, count int) Option { return Option{Name: name, Number: float64(count)} }

func FlagOption(name string, is bool) Option {
	if is {
		return CountOption(name, 1)
	}
	return CountOption(name, 0)
}

func TextOption(name, text string) Option { return Option{Name: name, Text: text, IsText: true} }

// Option returns the option with this name, or the zero value if it was not given.
func (l *Lock) Option(name string) (found Option) {
	for _, option := range l.Options {
		if option.Name == name {
			found = option
		}
	}
	return found
}

// Has reports whether the option with this name was given.
func (l *Lock) Has(name string) bool { return l.Option(name).Name != "" }
