package transit

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// maxHeld is how many versions of a key are compared with findings.
const maxHeld = 10

func credentials() *engine.Credentials {
	return &engine.Credentials{
		Kinds: []string{engine.KindTransitKey},
		Scan:  engine.NamesBelow(keyPrefix), Get: entry, OpenStored: held, Steps: steps,
		Labels: func(tx engine.Tx, name string) (engine.Labels, error) {
			k, err := inventoried(&engine.Call{Path: name, Tx: tx})
			if k == nil {
				return engine.Labels{}, err
			}
			return k.labels(), nil
		},
		Grants:    grants,
		Describes: func(name string) engine.Permission { return engine.Permission{Verb: engine.Read, Path: name} },
		Changes:   func(name string) string { return name + "/rotate" },
		Drill:     engine.Drill{Write: keyPrefix + "canary", Body: `{"exportable": true}`, Read: "export/encryption-key/canary/latest"},
	}
}

// inventoried returns the key that Call.Path names in the inventory, or nil.
func inventoried(call *engine.Call) (*key, error) {
	name, ok := strings.CutPrefix(call.Path, keyPrefix)
	if !ok {
		return nil, nil
	}
	return findKey(call, name)
}

func entry(call *engine.Call) (*engine.Entry, error) {
	k, err := inventoried(call)
	if k == nil {
		return nil, err
	}
	e := &engine.Entry{
		Kind: engine.KindTransitKey, Labels: k.labels(), Made: engine.UnixTime(k.Rotated), Generation: uint64(k.Latest), Identity: []byte(k.Id),
		Version: k.Latest, Scheduled: engine.UnixTime(k.NextRotation), Deterministic: k.Convergent || k.kind.family == familyHMAC,
		KeyInfo: engine.KeyInfo{Algorithm: k.algorithm(), Imported: k.Imported || k.Restored, Exportable: k.Exportable},
	}
	if k.rotatable() {
		e.Can = engine.Rotate
	}
	if k.Newest > k.Latest {
		e.Warning = fmt.Sprintf("version %d takes over once a snapshot or the follower cluster holds it", k.Newest)
	}
	return e, nil
}

// algorithm is the type of the key, with its size or parameter set.
func (k *key) algorithm() string {
	switch {
	case k.kind.parameterSet != "":
		return "mldsa-" + k.kind.parameterSet
	case k.kind.family == familyHMAC:
		return fmt.Sprintf("hmac-%d", 8*max(k.KeySize, 32))
	}
	return k.kind.name
}

// held returns the newest versions of a key that can exist outside the cluster, as exports show
// them.
func held(call *engine.Call) (values []engine.Held, err error) {
	k, err := inventoried(call)
	if k == nil || !k.Exportable && !k.Imported && !k.Restored {
		return nil, err
	}
	numbers := slices.Collect(k.numbers(call.Tx, versionPrefix, max(k.MinDecryption, k.MinAvailable)))
	for _, number := range slices.Backward(numbers) {
		if number > k.Latest {
			continue
		}
		r, err := k.record(call.Tx, number)
		if err != nil {
			return nil, err
		}
		text, err := k.kind.showPrivate(r)
		if err != nil {
			return nil, err
		}
		if text == "" {
			text = base64.StdEncoding.EncodeToString(r.HmacKey)
		}
		if values = append(values, engine.Held{Data: []byte(text), Version: number, Current: number == k.Latest}); len(values) == maxHeld {
			break
		}
	}
	return values, nil
}

// environments returns the environment that the key of a request has, and the one that the request
// gives it.
func environments(call *engine.Call, input proto.Message) (all []string, err error) {
	if call.Route == nil {
		return []string{""}, nil
	}
	k, err := findKey(call, strings.TrimPrefix(call.Route.Name(call.Route.Impact.Names[0], call.Path), keyPrefix))
	if k != nil {
		all = append(all, k.Environment)
	}
	switch in := input.(type) {
	case *conclavev1.TransitKeyRequest:
		if k == nil {
			all = append(all, in.GetEnvironment())
		}
	case *conclavev1.TransitImportRequest:
		all = append(all, in.GetEnvironment())
	case *conclavev1.TransitKeyConfig:
		if in.Environment != nil {
			all = append(all, *in.Environment)
		}
	case *conclavev1.TransitEncryptRequest:
		if k == nil {
			all = append(all, "")
		}
	case *conclavev1.TransitRestoreRequest, *conclavev1.TransitUndeleteRequest: // the labels are not in the request
		all = append(all, "")
	}
	return all, err
}
