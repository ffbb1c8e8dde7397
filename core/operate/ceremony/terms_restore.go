package ceremony

import (
	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// restoreSettings takes only the settings from a snapshot: the new cluster has its own key terms.
func restoreSettings(saved, present *engine.Record) (*engine.Record, error) {
	old, r := new(peerv1.KeyTermRecord), new(peerv1.KeyTermRecord)
	if err := proto.Unmarshal(saved.Value, old); err != nil || old.Settings == nil {
		return nil, err
	}
	if present != nil {
		if err := proto.Unmarshal(present.Value, r); err != nil {
			return nil, err
		}
	}
	r.Settings = old.Settings
	value, err := proto.Marshal(r)
	return &engine.Record{Value: value}, err
}
