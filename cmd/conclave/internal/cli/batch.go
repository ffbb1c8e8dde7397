package cli

import (
	"encoding/json"
	"fmt"
)

// FailedItems returns an error if a response has the results of a batch, and any of its items has
// failed.
func FailedItems(response json.RawMessage) error {
	var batch struct {
		Results []struct{ Error string } `json:"batch_results"`
	}
	_ = json.Unmarshal(response, &batch) // other responses have no results
	failed, first := 0, ""
	for i, r := range batch.Results {
		if r.Error == "" {
			continue
		}
		if failed++; failed == 1 {
			first = fmt.Sprintf("item %d: %s", i+1, Printable(r.Error))
		}
	}
	if failed == 0 {
		return nil
	}
	return fmt.Errorf("%d of %s failed, starting with %s; check the error of each result", failed, Plural(len(batch.Results), "item"), first)
}
