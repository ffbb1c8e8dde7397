package sink

import (
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/conclave-secrets/conclave/audit/format"
)

// otlp posts an ExportLogsServiceRequest of OpenTelemetry as protobuf over HTTP. The numbers are
// those of the fields in opentelemetry/proto/logs/v1/logs.proto, which is stable.
type otlp struct {
	*endpoint
	address         string
	resource, scope []byte
}

func openOTLP(s *Sink, scope Scope) (transport, error) {
	e, err := s.endpoint(scope, "Bearer", "application/x-protobuf")
	if err != nil {
		return nil, err
	}
	t := &otlp{endpoint: e, address: e.url.String()}
	if !strings.HasSuffix(e.url.Path, "/logs") {
		t.address = e.below("/v1/logs")
	}
	for _, a := range [][2]string{
		{"service.name", "conclave"}, {"service.version", s.source.Version}, {"service.instance.id", s.source.Node}, {"conclave.cluster", s.source.Cluster},
	} {
		t.resource = appendAttribute(t.resource, 1, a[0], a[1]) // Resource.attributes
	}
	t.scope = appendField(nil, 1, "conclave.audit."+s.format.Name) // InstrumentationScope.name
	return t, nil
}

func appendField[T string | []byte](b []byte, field protowire.Number, value T) []byte {
	return append(appendLength(b, field, len(value)), value...)
}

func appendLength(b []byte, field protowire.Number, length int) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.BytesType), uint64(length))
}

// fieldSize is that of a field with a number below 16.
func fieldSize(length int) int { return 1 + protowire.SizeBytes(length) }

// appendValue appends an AnyValue with a string.
func appendValue[T string | []byte](b []byte, field protowire.Number, value T) []byte {
	return appendField(appendLength(b, field, fieldSize(len(value))), 1, value)
}

// appendAttribute appends a KeyValue.
func appendAttribute(b []byte, field protowire.Number, key, value string) []byte {
	b = appendLength(b, field, fieldSize(len(key))+fieldSize(fieldSize(len(value))))
	return appendValue(appendField(b, 1, key), 2, value)
}

func appendLogRecord(b []byte, m *message, now time.Time) []byte {
	severity, name := uint64(9), "INFO"
	switch m.severity {
	case format.High:
		severity, name = 17, "ERROR"
	case format.Warning:
		severity, name = 13, "WARN"
	}
	b = protowire.AppendFixed64(protowire.AppendTag(b, 1, protowire.Fixed64Type), uint64(m.time.UnixNano())) // time_unix_nano
	b = protowire.AppendVarint(protowire.AppendTag(b, 2, protowire.VarintType), severity)
	b = appendValue(appendField(b, 3, name), 5, m.body)
	b = appendAttribute(appendAttribute(b, 6, "log.record.uid", m.id), 6, "conclave.kind", m.kind.String())
	return protowire.AppendFixed64(protowire.AppendTag(b, 11, protowire.Fixed64Type), uint64(now.UnixNano())) // observed_time_unix_nano
}

func (t *otlp) send(ctx context.Context, batch []message) (receipt, error) {
	logs, now := appendField(bufferFor(batch, 160), 1, t.scope), time.Now() // ScopeLogs
	var record []byte
	for i := range batch {
		record = appendLogRecord(record[:0], &batch[i], now)
		logs = appendField(logs, 2, record)
	}
	request := appendLength(nil, 1, fieldSize(len(t.resource))+fieldSize(len(logs))) // ResourceLogs
	body, err := t.post(ctx, t.address, appendField(appendField(request, 1, t.resource), 2, logs))
	if err != nil {
		return receipt{}, err
	}
	dropped, err := parseExportResponse(body)
	return receipt{dropped: int(min(dropped, uint64(len(batch))))}, err
}

// parseExportResponse returns partial_success.rejected_log_records. OTLP forbids sending them
// again.
func parseExportResponse(body []byte) (rejected uint64, err error) {
	if text := strings.Join(strings.Fields(string(body[:min(len(body), 64)])), ""); text == "{}" || text == `{"partialSuccess":{}}` {
		return 0, nil // Some receivers respond with JSON to any request.
	}
	field, ok := firstField(body, protowire.BytesType)
	partial, _ := protowire.ConsumeBytes(field)
	count, whole := firstField(partial, protowire.VarintType)
	if !ok || !whole {
		return 0, errors.New("the response is not that of an OTLP receiver; check the address")
	}
	rejected, _ = protowire.ConsumeVarint(count)
	return rejected, nil
}

// firstField returns the encoded value of a message's field 1, and whether the message is valid.
func firstField(message []byte, want protowire.Type) (value []byte, ok bool) {
	for len(message) > 0 {
		number, wire, size := protowire.ConsumeField(message)
		if size < 0 {
			return nil, false
		}
		if _, _, tag := protowire.ConsumeTag(message); number == 1 && wire == want {
			value = message[tag:size]
		}
		message = message[size:]
	}
	return value, true
}
