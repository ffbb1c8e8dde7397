package sink

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/format"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// DefaultIndex is the index of an Elasticsearch or OpenSearch sink that names none.
const DefaultIndex = "conclave-audit"

//go:embed index-template.json
var indexTemplate string

var (
	indexName = lazyregexp.New(`^[a-z0-9][a-z0-9._+-]{0,254}$`)
	errIndex  = invalid("the index must have lowercase letters, digits, dots, hyphens and underscores, and start with a letter or digit")
	// errorType is the part of an item's error that has nothing of the event.
	errorType = lazyregexp.New(`^[a-z_]{1,64}$`)
)

// IndexTemplate returns the composable index template for the indices that begin with a name.
func IndexTemplate(index string) (string, error) {
	if !indexName.MatchString(index) {
		return "", errIndex
	}
	return strings.Replace(indexTemplate, DefaultIndex, index, 1), nil
}

// bulk posts to the _bulk API of Elasticsearch and OpenSearch. It creates each document under the
// event's ID, so that a repeated event is a harmless conflict.
type bulk struct {
	*endpoint
	address string
	format  *format.Format
}

func openBulk(s *Sink, scope Scope) (transport, error) {
	index := cmp.Or(s.settings.Index, DefaultIndex)
	if !indexName.MatchString(index) {
		return nil, errIndex
	}
	e, err := s.endpoint(scope, "ApiKey", "application/x-ndjson")
	if err != nil {
		return nil, err
	}
	if strings.HasSuffix(strings.TrimSuffix(e.url.Path, "/"), "/_bulk") {
		return nil, invalid("the address must be that of the server, without /_bulk; name the index with the index setting")
	}
	query := e.url.Query()
	query.Set("filter_path", "items.*.status,items.*.error.type")
	e.url.RawQuery = query.Encode()
	return &bulk{e, e.below("/" + index + "/_bulk"), s.format}, nil
}

func (t *bulk) send(ctx context.Context, batch []message) (receipt, error) {
	b := bufferFor(batch, 128)
	for _, m := range batch {
		b = append(audit.AppendString(append(b, `{"create":{"_id":`...), m.id), "}}\n"...)
		b = append(t.appendDocument(b, &m), '\n')
	}
	body, err := t.post(ctx, t.address, b)
	if err != nil {
		return receipt{}, err
	}
	return parseBulk(body, len(batch))
}

// appendDocument keeps the formats with free keys in a string, because such keys break mappings.
func (t *bulk) appendDocument(b []byte, m *message) []byte {
	if t.format == format.ECS {
		return append(b, m.body...)
	}
	b = audit.AppendTime(append(b, `{"@timestamp":"`...), m.time)
	if t.format == format.OCSF {
		return append(append(b, `",`...), m.body[1:]...)
	}
	return append(audit.AppendString(append(b, `","message":`...), string(m.body)), '}')
}

// parseBulk reads the status of each item, which the status of the response does not show.
func parseBulk(body []byte, sent int) (r receipt, err error) {
	var response struct {
		Items []struct {
			Create struct {
				Status int
				Error  struct{ Type string }
			}
		}
	}
	if json.Unmarshal(body, &response) != nil || len(response.Items) != sent {
		return r, errors.New("the response is not that of a _bulk API; check the address")
	}
	for i, item := range response.Items {
		status, cause := item.Create.Status, errorType.FindString(item.Create.Error.Type)
		switch status {
		case http.StatusCreated, http.StatusOK, http.StatusConflict:
		case http.StatusBadRequest:
			r.rejected = append(r.rejected, i)
			err = fmt.Errorf("the receiver rejected an event: %s", cmp.Or(cause, "status 400"))
		default:
			return receipt{}, fmt.Errorf("the receiver did not index an event: status %d %s", status, cause)
		}
	}
	return r, err
}
