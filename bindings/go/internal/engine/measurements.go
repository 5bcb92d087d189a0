package engine

// DefaultGroup is the metrics group of a lock without the Group option.
const DefaultGroup = "default"

// Kinds of instruments.
const (
	Counter   = "counter"
	Level     = "level"
	Histogram = "histogram"
)

// Instrument describes a metric that an engine measures.
type Instrument struct {
	Name, Kind, Unit, Description string
	Buckets                       []float64
}

// Series holds the values of one instrument for one set of attributes. It has at least one value.
type Series struct {
	Name       string
	Attributes map[string]string
	Values     []float64
}
