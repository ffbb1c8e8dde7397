package auth

import (
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/conclave-secrets/conclave/engine"
)

// DetachOf returns engine.Roles.Detach for the records that TermsOf reads.
func DetachOf[T proto.Message](terms func(record T) Terms) func(tx engine.Tx, role, policy string) error {
	return func(tx engine.Tx, role, policy string) error {
		stored, ok, err := tx.Get(role)
		if err != nil || !ok {
			return err
		}
		var none T
		record := none.ProtoReflect().New().Interface().(T)
		if err := proto.Unmarshal(stored.Value, record); err != nil {
			return err
		}
		before, m := terms(record).GetTokenPolicies(), terms(record).(proto.Message).ProtoReflect()
		field := m.Descriptor().Fields().ByName("token_policies")
		m.Clear(field)
		for _, name := range before {
			if !strings.EqualFold(name, policy) {
				m.Mutable(field).List().Append(protoreflect.ValueOfString(name))
			}
		}
		value, err := proto.Marshal(record)
		if err == nil {
			tx.Put(role, &engine.Record{Index: stored.Index, Value: value})
		}
		return err
	}
}
