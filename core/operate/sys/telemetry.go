package sys

import (
	"bytes"
	"context"
	"math"
	"os"
	"strings"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/procfs"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// metrics answers in the format of Prometheus, or with gauges, counters and samples as JSON.
func (s *Store) metrics(_ context.Context, call *engine.Call, in *conclavev1.MetricsRequest) (*conclavev1.Document, error) {
	if s.cfg.Metrics == nil {
		return nil, fault.New(fault.NotFound, "this node does not collect metrics")
	}
	families, err := s.cfg.Metrics.Gather()
	if err != nil {
		return nil, err
	}
	if in.Format != "prometheus" {
		return summary(families, call.Now)
	}
	format := expfmt.NewFormat(expfmt.TypeTextPlain)
	var b bytes.Buffer
	for _, f := range families {
		if _, err := expfmt.MetricFamilyToText(&b, f); err != nil {
			return nil, err
		}
	}
	return &conclavev1.Document{ContentType: string(format), Text: b.String()}, nil
}

type metricForm struct {
	Name   string
	Value  *float64 `json:",omitempty"`
	Count  uint64   `json:",omitempty"`
	Sum    float64  `json:",omitempty"`
	Labels map[string]string
}

func summary(families []*dto.MetricFamily, now time.Time) (*conclavev1.Document, error) {
	out := struct {
		Timestamp                 string
		Gauges, Counters, Samples []metricForm
	}{now.UTC().Format("2006-01-02 15:04:05 +0000 UTC"), []metricForm{}, []metricForm{}, []metricForm{}}
	for _, f := range families {
		for _, m := range f.Metric {
			one := metricForm{Name: f.GetName(), Labels: map[string]string{}}
			for _, l := range m.Label {
				one.Labels[l.GetName()] = l.GetValue()
			}
			switch {
			case m.Gauge != nil:
				one.Value = new(finite(m.Gauge.GetValue()))
				out.Gauges = append(out.Gauges, one)
			case m.Counter != nil:
				one.Count, one.Sum = 1, finite(m.Counter.GetValue())
				out.Counters = append(out.Counters, one)
			case m.Histogram != nil:
				one.Count, one.Sum = m.Histogram.GetSampleCount(), finite(m.Histogram.GetSampleSum())
				out.Samples = append(out.Samples, one)
			case m.Summary != nil:
				one.Count, one.Sum = m.Summary.GetSampleCount(), finite(m.Summary.GetSampleSum())
				out.Samples = append(out.Samples, one)
			}
		}
	}
	text, err := engine.JSON(out)
	return &conclavev1.Document{ContentType: "application/json", Text: string(text.Object)}, err
}

// finite returns the nearest number that JSON has, and 0 for NaN.
func finite(v float64) float64 {
	if math.IsNaN(v) {
		return 0
	}
	return max(-math.MaxFloat64, min(v, math.MaxFloat64))
}

// hostInfo tells what /proc tells. What cannot be read is left out.
func (s *Store) hostInfo(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
	out := map[string]any{"timestamp": call.Now.UTC().Format(time.RFC3339Nano)}
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil, fault.Wrap(err, fault.Unavailable, "this node cannot read its host information")
	}
	if all, err := proc.CPUInfo(); err == nil {
		var cpus []map[string]any
		for _, p := range all {
			cpus = append(cpus, map[string]any{
				"cpu": p.Processor, "vendorId": p.VendorID, "family": p.CPUFamily, "model": p.Model, "modelName": p.ModelName, "mhz": p.CPUMHz, "coreId": p.CoreID,
			})
		}
		out["cpu"] = cpus
	}
	if s, err := proc.Stat(); err == nil {
		t := s.CPUTotal
		out["cpu_times"] = []map[string]any{{
			"cpu": "cpu-total", "user": t.User, "system": t.System, "idle": t.Idle, "nice": t.Nice, "iowait": t.Iowait, "irq": t.IRQ, "softirq": t.SoftIRQ, "steal": t.Steal,
		}}
		name, _ := os.Hostname()
		out["host"] = map[string]any{
			"hostname": name, "bootTime": s.BootTime, "uptime": uint64(time.Now().Unix()) - s.BootTime, "os": "linux", "kernelVersion": kernel(),
		}
	}
	if m, err := proc.Meminfo(); err == nil && m.MemTotalBytes != nil && m.MemAvailableBytes != nil && m.MemFreeBytes != nil {
		out["memory"] = map[string]uint64{
			"total": *m.MemTotalBytes, "available": *m.MemAvailableBytes, "free": *m.MemFreeBytes, "used": *m.MemTotalBytes - *m.MemAvailableBytes,
		}
	}
	return engine.JSON(out)
}

func kernel() string {
	text, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	return strings.TrimSpace(string(text))
}
