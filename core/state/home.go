package state

import (
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// KeysPrefix is where a namespace keeps the secrets of the namespaces in it, by their ids. A record
// there opens a namespace, and its removal closes it: nobody can read what it holds any more, with
// whatever root key, unless the secret is kept elsewhere and comes back.
const KeysPrefix = "core/keys/"

// NamespacesPrefix is where the namespaces in a namespace are, by name.
const NamespacesPrefix = "core/namespaces/"

// NamespacesFence lies in the root namespace and changes with each namespace that is made, so that
// a seal knows all that is in the one it closes.
const NamespacesFence = "core/namespaces-fence"

// home is a namespace with its keys.
type home struct {
	id     string
	prefix string
	// above is the namespace that this one lies in, nil for the root.
	above *home
	// keys are replaced when a key term begins.
	keys atomic.Pointer[keyring.Namespace]
}

// rootHome and others have prefixes by which no path of one can be taken for one of another: the
// ids of mounts, and "core", do not begin with "~".
func newHome(id string, above *home, keys *keyring.Namespace) *home {
	h := &home{id: id, above: above}
	h.keys.Store(keys)
	if id != "" {
		h.prefix = "~" + id + "/"
	}
	return h
}

// Nowhere returns the view of a namespace that is empty, and in which nothing can be written. What
// is read there counts as absent from the root namespace, where no path begins like its own.
func (v *View) Nowhere() *View {
	h := &home{id: "nowhere", prefix: nowhere}
	h.keys.Store(v.homes[""].keys.Load())
	return &View{state: v.state, derived: v.derived, home: h}
}

const nowhere = "~/"

// IsNowhere reports whether the view is one from Nowhere.
func (v *View) IsNowhere() bool { return v.home.prefix == nowhere }

// The value of a record outside of the root namespace says whose keys open it:
//
//	2 | id of the namespace, 12 bytes | sealed value
const (
	formatTenant = 2
	idSize       = 12
)

func (h *home) seal(name fsm.Name, plain []byte) []byte {
	sealed := h.keys.Load().Seal([]byte(name), plain)
	if h.id == "" {
		return sealed
	}
	id, _ := hex.DecodeString(h.id)
	return slices.Concat([]byte{formatTenant}, id, sealed)
}

func (h *home) open(name fsm.Name, value []byte) ([]byte, error) {
	return h.appendOpen(nil, name, value)
}

func (h *home) appendOpen(dst []byte, name fsm.Name, value []byte) ([]byte, error) {
	if h.id != "" {
		if len(value) < 1+idSize {
			return nil, errRecord
		}
		value = value[1+idSize:]
	}
	return h.keys.Load().AppendOpen(dst, []byte(name), value)
}

// homeOf reads whose keys open a value.
func homeOf(value []byte) string {
	if len(value) > idSize && value[0] == formatTenant {
		return hex.EncodeToString(value[1 : 1+idSize])
	}
	return ""
}

// Seal encrypts what is given away and will come back, by the keys of the namespace. The purpose is
// part of the seal.
func (v *View) Seal(purpose keyring.Purpose, plain []byte) []byte {
	return v.home.seal(fsm.Open(purpose.String()), plain)
}

// Unseal is the inverse of Seal. It returns false for what this namespace has not sealed.
func (v *View) Unseal(purpose keyring.Purpose, value []byte) ([]byte, bool) {
	if homeOf(value) != v.home.id {
		return nil, false
	}
	plain, err := v.home.open(fsm.Open(purpose.String()), value)
	return plain, err == nil
}

var errID = errors.New("a namespace ID must have 24 hexadecimal digits")

// SealsPrefix is where a namespace keeps what opens the sealed namespaces in it, by their ids. As
// long as one is sealed, the description in the index of its record lists, by spaces, the ids of
// all namespaces whose records wait for its keys: its own and those in it.
const SealsPrefix = "core/seals/"

// lost are the records that no key here opens: those of deleted namespaces, which wait to be
// removed, and of sealed ones, which wait for their keys.
type lost struct {
	// mu is held for the whole of each update, so that nobody takes what has just been sealed for
	// deleted.
	mu    sync.Mutex
	names map[string]map[fsm.Name]bool // by the id of their namespace
	// opening says that there are records of which nobody knows yet whether their keys will be
	// found among others.
	opening bool
	// sealed are the ids of all namespaces that wait, by that of the sealed one.
	sealed map[string][]string
}

func newLost() *lost {
	return &lost{names: map[string]map[fsm.Name]bool{}, sealed: map[string][]string{}}
}

func (l *lost) add(id string, name fsm.Name) {
	if l.names[id] == nil {
		l.names[id] = map[fsm.Name]bool{}
	}
	l.names[id][name] = true
}

func (l *lost) forget(name fsm.Name) {
	for id, names := range l.names {
		if delete(names, name); len(names) == 0 {
			delete(l.names, id)
		}
	}
}

// note follows the record of a seal; x is nil when it is no more.
func (l *lost) note(id string, x *engine.Index) {
	if delete(l.sealed, id); x != nil && x.Description != "" {
		l.sealed[id] = strings.Fields(x.Description)
	}
}

// Lost returns some of the records that no key opens any more, because their namespace was deleted.
func (v *View) Lost(most int) (names []fsm.Name) {
	v.lost.mu.Lock()
	defer v.lost.mu.Unlock()
	if v.lost.opening {
		return nil
	}
	waiting := map[string]bool{}
	for _, ids := range v.lost.sealed {
		for _, id := range ids {
			waiting[id] = !inject.Off("sealed-namespaces")
		}
	}
	for id, all := range v.lost.names {
		for name := range all {
			if waiting[id] || len(names) == most {
				break
			}
			names = append(names, name)
		}
	}
	return names
}

// Within returns the ids of the namespace that the view shows and of all in it, open or sealed. It
// returns false while one of them is being opened, since nobody knows yet what is in that one.
func (v *View) Within() (all []string, known bool) {
	all = []string{v.home.id}
	for path := range v.Scan(KeysPrefix, "") {
		id := strings.TrimPrefix(path, KeysPrefix)
		if v.Opening(id) {
			return nil, false
		}
		if in, ok := v.In(id); ok {
			inner, known := in.Within()
			if !known {
				return nil, false
			}
			all = append(all, inner...)
		}
	}
	for _, x := range v.Scan(SealsPrefix, "") {
		all = append(all, strings.Fields(x.Description)...)
	}
	return all, true
}

// TermOf is the key term of what Unseal has opened.
func (v *View) TermOf(value []byte) uint32 {
	return uint32((&item{home: v.home, sealed: value}).term())
}
