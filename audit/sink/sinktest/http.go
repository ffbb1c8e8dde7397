package sinktest

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

func (r *Receiver) handler(kind, token string) http.Handler {
	mux := http.NewServeMux()
	handle := func(path, scheme string, respond func(body, channel string) (status int, response string)) {
		mux.HandleFunc("POST "+path, func(w http.ResponseWriter, request *http.Request) {
			body, err := io.ReadAll(request.Body)
			status, response := http.StatusForbidden, `{"text":"Invalid token","code":4}`
			if err != nil {
				panic(http.ErrAbortHandler)
			}
			if request.Header.Get("Authorization") == scheme+" "+token {
				r.mu.Lock()
				status, response = respond(string(body), request.Header.Get("X-Splunk-Request-Channel"))
				r.mu.Unlock()
			}
			w.WriteHeader(status)
			_, _ = io.WriteString(w, response)
		})
	}
	switch kind {
	case "splunk":
		handle("/services/collector/event", "Splunk", r.collect)
		handle("/services/collector/ack", "Splunk", r.acknowledge)
	case "opensearch":
		handle("/conclave-audit/_bulk", "ApiKey", r.bulk)
	case "otlp":
		handle("/v1/logs", "Bearer", func(body, _ string) (int, string) { return r.take(nested([]string{body}, 1, 2, 2, 5, 1)) })
	default:
		handle("/", "Bearer", func(body, _ string) (int, string) { return r.take(linesOf(body)) })
	}
	return mux
}

func linesOf(body string) []string { return strings.Split(strings.TrimSuffix(body, "\n"), "\n") }

func (r *Receiver) rejects(event string) bool {
	return r.Rejects != "" && strings.Contains(event, r.Rejects)
}

func (r *Receiver) take(events []string) (int, string) {
	if slices.ContainsFunc(events, r.rejects) {
		return http.StatusBadRequest, ""
	}
	r.events = append(r.events, events...)
	return http.StatusOK, ""
}

// collect keeps events only once their acknowledgment is read, so Kill loses the others.
func (r *Receiver) collect(body, channel string) (int, string) {
	if channel == "" {
		return http.StatusBadRequest, `{"text":"Data channel is missing","code":10}`
	}
	var events []string
	for _, line := range linesOf(body) {
		var e struct {
			Time  float64
			Event json.RawMessage
		}
		if json.Unmarshal([]byte(line), &e) != nil || e.Time < 1e9 || e.Time > 1e10 || r.rejects(line) {
			return http.StatusBadRequest, `{"text":"Invalid data format","code":6}`
		}
		text := string(e.Event)
		_ = json.Unmarshal(e.Event, &text) // An object stays as it is.
		events = append(events, text)
	}
	r.acks++
	r.pending[fmt.Sprint(channel, " ", r.acks)] = events
	code := []int{0, 24, 25}[r.acks%3] // A busy collector accepts events with a warning.
	return http.StatusOK, fmt.Sprintf(`{"code":%d,"ackId":%d}`, code, r.acks)
}

func (r *Receiver) acknowledge(body, channel string) (int, string) {
	var query struct{ Acks []int }
	if json.Unmarshal([]byte(body), &query) != nil || len(query.Acks) != 1 {
		return http.StatusBadRequest, `{"text":"Invalid data format","code":6}`
	}
	key := fmt.Sprint(channel, " ", query.Acks[0])
	events, known := r.pending[key]
	if !known { // Splunk responds with false until the client gives up, which would take minutes.
		return http.StatusServiceUnavailable, ""
	}
	delete(r.pending, key)
	r.events = append(r.events, events...)
	return http.StatusOK, fmt.Sprintf(`{"acks":{"%d":true}}`, query.Acks[0])
}

func (r *Receiver) bulk(body, _ string) (int, string) {
	var items []string
	for pair := range slices.Chunk(linesOf(body), 2) {
		var action struct {
			Create struct {
				ID string `json:"_id"`
			}
		}
		document := struct{ Message string }{pair[len(pair)-1]}
		if len(pair) != 2 || json.Unmarshal([]byte(pair[0]), &action) != nil || json.Unmarshal([]byte(pair[1]), &document) != nil {
			return http.StatusBadRequest, ""
		}
		status := http.StatusCreated
		switch {
		case r.rejects(document.Message):
			status = http.StatusBadRequest
		case r.ids[action.Create.ID]:
			status = http.StatusConflict
		default:
			r.ids[action.Create.ID], r.events = true, append(r.events, document.Message)
		}
		items = append(items, fmt.Sprintf(`{"create":{"status":%d}}`, status))
	}
	return http.StatusOK, `{"items":[` + strings.Join(items, ",") + `]}`
}

// nested returns the values at a path of field numbers in protobuf messages.
func nested(messages []string, path ...protowire.Number) []string {
	if len(path) == 0 {
		return messages
	}
	var found []string
	for _, message := range messages {
		for b := []byte(message); len(b) > 0; {
			number, wire, size := protowire.ConsumeField(b)
			if size < 0 {
				return nil
			}
			if number == path[0] && wire == protowire.BytesType {
				value, _ := protowire.ConsumeString(b[protowire.SizeTag(number):])
				found = append(found, value)
			}
			b = b[size:]
		}
	}
	return nested(found, path[1:]...)
}
