package main

import (
	"strconv"
	"strings"
	"sync"

	fencelock "github.com/fencelock/fencelock/bindings/go"
)

// pending holds the series received since the last "measurements" request, in the protocol's format.
var pending struct {
	sync.Mutex
	series []string
}

func collectSeries(all []fencelock.Series) {
	pending.Lock()
	defer pending.Unlock()
	for _, series := range all {
		head, values := series.Name, []string{}
		for key, value := range series.Attributes {
			head += "," + key + "=" + value
		}
		for _, value := range series.Values {
			values = append(values, strconv.FormatFloat(value, 'f', -1, 64))
		}
		pending.series = append(pending.series, head+":"+strings.Join(values, ","))
	}
}

func (r request) measurements() (string, error) {
	err := fencelock.FlushMeasurements(r.ctx)
	pending.Lock()
	defer pending.Unlock()
	all := strings.Join(pending.series, ";")
	pending.series = nil
	return "series=" + encode(all), err
}
