package sys

import (
	"encoding/json"
	"math"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
)

// JSON has no infinity and no NaN, so one such value, as of a state of unknown age, failed the
// whole answer.
func TestSummaryOfValuesThatJSONLacks(t *testing.T) {
	for _, c := range []struct{ value, want float64 }{{1.5, 1.5}, {math.Inf(1), math.MaxFloat64}, {math.Inf(-1), -math.MaxFloat64}, {math.NaN(), 0}} {
		document, err := summary([]*dto.MetricFamily{{Name: new("age"), Metric: []*dto.Metric{
			{Gauge: &dto.Gauge{Value: &c.value}},
			{Counter: &dto.Counter{Value: &c.value}},
			{Histogram: &dto.Histogram{SampleSum: &c.value}},
			{Summary: &dto.Summary{SampleSum: &c.value}},
		}}}, time.Now())
		if err != nil {
			t.Fatalf("%v: %v", c.value, err)
		}
		var got struct{ Gauges, Counters, Samples []metricForm }
		if err := json.Unmarshal([]byte(document.Text), &got); err != nil {
			t.Fatal(err)
		}
		for _, v := range []float64{*got.Gauges[0].Value, got.Counters[0].Sum, got.Samples[0].Sum, got.Samples[1].Sum} {
			if v != c.want {
				t.Errorf("%v is shown as %v, want %v", c.value, v, c.want)
			}
		}
	}
}
