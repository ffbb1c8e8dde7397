package ssh

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
)

// keyLengths is a map of strings such as "2048,4096" in the message, and of lists in JSON.
const keyLengths = "allowed_user_key_lengths"

func withLengthLists(t schema.Type) schema.Type {
	return t.With(schema.Map(keyLengths, t.Field(keyLengths).Description, schema.Array("", "", schema.Integer("", ""))))
}

var roleInput = engine.Shape{Decode: decodeRole, Input: withLengthLists, Example: `{"key_type": "ca", "allow_user_certificates": true, "allowed_users": "deploy"}`}

func decodeRole(text []byte) (proto.Message, error) {
	r := new(conclavev1.SSHRole)
	given, err := engine.Object(text)
	if err != nil {
		return nil, err
	}
	// Vault has removed dynamic keys and ignores their fields, which its clients still send.
	for _, retired := range []string{"admin_user", "install_script", "key", "key_bits", "key_option_specs"} {
		delete(given, retired)
	}
	if err := engine.CheckKnown(r, given); err != nil {
		return nil, err
	}
	lengths, err := engine.Pairs(keyLengths, given[keyLengths])
	if err != nil {
		return nil, err
	}
	fields := r.ProtoReflect().Descriptor().Fields()
	maps.DeleteFunc(given, func(name string, _ json.RawMessage) bool { return fields.ByTextName(name) == nil || name == keyLengths })
	if err := engine.Fill(r, given); err != nil {
		return nil, err
	}
	r.AllowedUserKeyLengths = map[string]string{}
	for name, sizes := range lengths { // 2048, "2048,4096" or [2048, 4096]; writeRole checks the numbers
		r.AllowedUserKeyLengths[name] = strings.Join(split(strings.NewReplacer("[", "", "]", "", `"`, "").Replace(string(sizes))), ",")
	}
	return r, nil
}

var (
	// otpOnly are the fields that a read omits for a certificate role. It shows only these and
	// otpShared for other roles.
	otpOnly   = []string{"cidr_list", "exclude_cidr_list", "port"}
	otpShared = []string{
		"key_type", "default_user", "default_user_template", "allowed_users", "allowed_users_template", "denied_users", "ttl", "max_ttl", "owner", "environment", "sensitivity",
	}
)

var roleOutput = engine.Changed(func(fields map[string]any) {
	lengths, _ := fields[keyLengths].(map[string]any)
	for name, sizes := range lengths {
		numbers := []json.Number{}
		for _, size := range split(sizes.(string)) {
			numbers = append(numbers, json.Number(size))
		}
		lengths[name] = numbers
	}
	otp := fields["key_type"] == typeOTP
	maps.DeleteFunc(fields, func(name string, _ any) bool {
		return otp != slices.Contains(otpOnly, name) && !slices.Contains(otpShared, name)
	})
}, withLengthLists)
