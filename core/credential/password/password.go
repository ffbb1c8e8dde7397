// Package password keeps the rules by which passwords for other systems are made, and makes them.
package password

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/password"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Password policies say how passwords are made for systems that have rules of their own.
const passwordsPrefix = "core/passwords/"

var recordKinds = engine.Declare(engine.RestoreWithCluster, passwordsPrefix+"*")

// Domain has the routes of password policies.
func Domain() domain.Domain {
	return domain.Domain{Records: recordKinds, Sys: engine.Administering(impact.Either,
		engine.Handle(engine.List, "policies/password", "list password policies", listPasswordPolicies),
		engine.Handle(engine.Read, "policies/password/+/generate", "generate a password from a password policy", generatePassword),
		engine.Handle(engine.Read, "policies/password/+", "read a password policy", readPasswordPolicy),
		engine.Handle(engine.Write, "policies/password/+", "write a password policy", writePasswordPolicy).Shaped(engine.Shape{
			Decode: func(text []byte) (proto.Message, error) {
				rules, err := policy.DecodeText(text)
				return &conclavev1.PasswordPolicy{Policy: rules}, err
			},
		}).Accepts(schema.Unchanged),
		engine.Handle(engine.Delete, "policies/password/+", "delete a password policy", deletePasswordPolicy),
	)}
}

func listPasswordPolicies(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	return engine.ListNames(in, engine.Names(call.Tx, "passwords", in.After)), nil
}

func passwordPolicy(tx *state.Tx, name string) (*conclavev1.PasswordPolicy, error) {
	p, err := state.Read(tx, passwordsPrefix+name, new(conclavev1.PasswordPolicy))
	if err == nil && p.Policy == "" {
		err = fault.New(fault.NotFound, "there is no such password policy; see 'conclave list sys/policies/password'")
	}
	return p, err
}

func readPasswordPolicy(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.PasswordPolicy, error) {
	return passwordPolicy(state.Whole(call.Tx), call.Path)
}

func writePasswordPolicy(_ context.Context, call *engine.Call, in *conclavev1.PasswordPolicy) (*conclavev1.Nothing, error) {
	if err := policy.CheckName(call.Path); err != nil {
		return nil, err
	}
	rules, err := rulesOf(in)
	if err == nil {
		err = noteShortening(call, rules.Length)
	}
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(rules.Charsets, func(c password.Charset) bool { return strings.ContainsRune(c.Characters, utf8.RuneError) }) {
		call.Warn("%s", policy.EncodingAdvice)
	}
	return new(conclavev1.Nothing), state.Write(state.Whole(call.Tx), passwordsPrefix+call.Path, in, 0)
}

// noteShortening records for evidence packs that a policy now generates shorter passwords.
func noteShortening(call *engine.Call, length int) error {
	tx := state.Whole(call.Tx)
	before, err := In(tx)(call.Path)
	if err != nil || before.Length <= length { // a new policy loosens nothing
		return nil
	}
	return journal.Add(tx, call.Now, journal.LoosenedPolicy, &journal.Entry{
		Object: "sys/policies/password/" + call.Path, By: call.Author(), Detail: fmt.Sprintf("length lowered from %d to %d", before.Length, length),
	})
}

func rulesOf(p *conclavev1.PasswordPolicy) (*password.Rules, error) {
	rules, err := policy.ParsePassword(p.Policy)
	if err != nil {
		return nil, err
	}
	return rules, rules.Check()
}

func deletePasswordPolicy(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	tx := state.Whole(call.Tx)
	if _, err := passwordPolicy(tx, call.Path); err != nil {
		return nil, err
	}
	tx.Delete(passwordsPrefix + call.Path)
	return new(conclavev1.Nothing), nil
}

// generatePassword is a read: the password is kept nowhere.
func generatePassword(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Password, error) {
	rules, err := In(state.Whole(call.Tx))(call.Path)
	if err != nil {
		return nil, err
	}
	made, err := rules.Generate()
	return &conclavev1.Password{Password: made}, err
}

// In returns what engines ask for passwords by a policy of a namespace, see engine.Call.Passwords.
func In(tx *state.Tx) func(name string) (*password.Rules, error) {
	return func(name string) (*password.Rules, error) {
		p, err := passwordPolicy(tx, name)
		if err != nil {
			return nil, err
		}
		return policy.ParsePassword(p.Policy)
	}
}
