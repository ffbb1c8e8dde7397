// Sdk is a program of the release: it uses the Go SDK as applications do, and prints what it gets.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	config, err := client.FromEnvironment()
	check(err)
	cluster, err := client.New(config)
	check(err)
	defer cluster.Close()

	kv := cluster.KV("secret")
	for _, color := range []string{"red", "green", "blue"} {
		version, err := kv.Put(ctx, "sdk/color", client.Object(map[string]any{"name": color, "n": 3}), client.SetOwner("artists"), client.SetEnvironment("dev"))
		check(err)
		fmt.Println("version", version.Number)
	}
	_, err = kv.Put(ctx, "sdk/color", client.Bytes([]byte("x")), client.CheckAndSet(1))
	fmt.Println("an old version:", errors.Is(err, client.ErrCheckAndSet))
	_, err = kv.Patch(ctx, "sdk/color", map[string]any{"n": nil, "shade": "dark"}, client.CheckAndSet(3))
	check(err)
	secret, err := kv.Get(ctx, "sdk/color")
	check(err)
	fmt.Println(secret.Version, secret.Fields(), secret.Field("name"), secret.Metadata.Owner, secret.Metadata.Environment)
	first, err := kv.GetVersion(ctx, "sdk/color", 1)
	check(err)
	fmt.Println(first.Version, first.Field("name"))
	_, err = kv.Put(ctx, "sdk/bytes", client.Bytes([]byte{0, 1, 255}))
	check(err)
	results, err := kv.BatchGet(ctx, "sdk/bytes", "sdk/none")
	check(err)
	for _, r := range results {
		if r.Err != nil {
			fmt.Println("none:", errors.Is(r.Err, client.ErrNotFound))
			continue
		}
		fmt.Println(r.Secret.Bytes())
	}
	_, err = kv.BatchWrite(ctx, new(client.Batch).Put("sdk/a", client.Object(map[string]string{"a": "b"})).Delete("sdk/bytes"))
	check(err)
	for entry, err := range kv.ListAll(ctx, "sdk") {
		check(err)
		fmt.Println("listed", entry.Name, entry.Version)
	}
	for entry, err := range kv.Search(ctx, client.Query{Owner: "artists"}) {
		check(err)
		fmt.Println("found", entry.Name)
	}
	check(kv.DestroyVersions(ctx, "sdk/color", []uint32{1, 2}))
	description, err := kv.Describe(ctx, "sdk/color")
	check(err)
	for _, v := range description.Versions {
		fmt.Println("version", v.Number, "destroyed", v.Destroyed)
	}
	for event, err := range kv.Watch(ctx, "sdk/color", client.WatchOptions{Existing: true, Values: true}) {
		check(err)
		if event.Secret != nil {
			fmt.Println("watched", event.Kind, event.Secret.Field("shade"))
			break
		}
	}

	wrapped, err := cluster.Wrap(ctx, time.Minute, "read", "secret/data/sdk/a", nil)
	check(err)
	answer, err := cluster.Unwrap(ctx, wrapped.Token)
	check(err)
	fmt.Println(len(answer) > 0)
	token, err := cluster.Auth().CreateToken(ctx, &conclavev1.CreateTokenRequest{Policies: []string{"default"}, TtlSeconds: 600})
	check(err)
	looked, err := cluster.Auth().LookupToken(ctx, &conclavev1.LookupTokenRequest{Accessor: token.Accessor})
	check(err)
	fmt.Println(looked.Policies)
	_, err = cluster.Call(ctx, "write", "sys/policies/acl/sdk", map[string]string{"policy": `path "a" { capabilities = ["read"] }`})
	check(err)
	members, err := cluster.Sys().ListMembers(ctx, new(conclavev1.ListMembersRequest))
	check(err)
	fmt.Println(len(members.Members), "members")
}

func check(err error) {
	if err != nil {
		fmt.Println(err)
		os.Exit(2)
	}
}
