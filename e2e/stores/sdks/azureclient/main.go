// Command azureclient uses the stand-in for Azure Key Vault with Microsoft's SDK, and prints what
// it observes. The access token is on standard input.
//
//	azureclient VAULT-URL
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/security/keyvault/azsecrets"
)

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func outcome[T any](_ T, err error) string {
	if response, ok := errors.AsType[*azcore.ResponseError](err); ok {
		return strings.TrimSpace(fmt.Sprint(response.StatusCode, " ", response.ErrorCode, " ", response.RawResponse.Header.Get("Retry-After")))
	}
	return must("ok", err)
}

type token string

func (t token) GetToken(context.Context, policy.TokenRequestOptions) (azcore.AccessToken, error) {
	return azcore.AccessToken{Token: string(t), ExpiresOn: time.Now().Add(time.Hour)}, nil
}

type vault struct {
	*azsecrets.Client
	writes int
}

func (v *vault) set(name, value string, tags int) string {
	in := azsecrets.SetSecretParameters{Value: &value, Tags: map[string]*string{}}
	for i := range tags {
		in.Tags[strconv.Itoa(i)] = new("tag")
	}
	v.writes++
	return outcome(v.SetSecret(ctx, name, in, nil))
}

func main() {
	options := &azsecrets.ClientOptions{DisableChallengeResourceVerification: true}
	options.Retry.MaxRetries = -1
	v := &vault{Client: must(azsecrets.NewClient(os.Args[1], token(must(io.ReadAll(os.Stdin))), options))}
	for pages := v.NewListSecretPropertiesPager(nil); pages.More(); {
		page := must(pages.NextPage(ctx)).Value
		fmt.Println("page:", len(page), page[0].ID.Name())
	}
	v.lifecycle()
	fmt.Println("names:", v.set(strings.Repeat("n", 127), "x", 0), v.set(strings.Repeat("n", 128), "x", 0), v.set("a_b", "x", 0))
	fmt.Println("sizes:", v.set("a", strings.Repeat("x", 25600), 0), v.set("a", strings.Repeat("x", 25601), 0))
	fmt.Println("tags:", v.set("a", "x", 15), v.set("a", "x", 16))
	result := "ok"
	for result == "ok" && v.writes < 1000 {
		result = v.set("a", "x", 0)
	}
	fmt.Println("write", v.writes, result)
}

func (v *vault) lifecycle() {
	first := must(v.GetSecret(ctx, "S00", "", nil))
	fmt.Printf("get: %q\n", *first.Value)
	fmt.Println("set:", v.set("s00", "from the SDK", 1))
	fmt.Println("versions:", len(must(v.NewListSecretPropertiesVersionsPager("s00", nil).NextPage(ctx)).Value))
	disable := azsecrets.UpdateSecretPropertiesParameters{SecretAttributes: &azsecrets.SecretAttributes{Enabled: new(false)}}
	must(v.UpdateSecretProperties(ctx, "s00", first.ID.Version(), disable, nil))
	fmt.Println("disabled:", outcome(v.GetSecret(ctx, "s00", first.ID.Version(), nil)))
	must(v.DeleteSecret(ctx, "s00", nil))
	fmt.Println("deleted:", outcome(v.GetSecret(ctx, "s00", "", nil)), v.set("s00", "x", 0), len(must(v.GetDeletedSecret(ctx, "s00", nil)).Tags))
	must(v.RecoverDeletedSecret(ctx, "s00", nil))
	fmt.Println("recovering:", v.set("s00", "x", 0))
}
