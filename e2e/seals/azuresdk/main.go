// Command azuresdk wraps and unwraps keys with Microsoft's SDK, to test the stand-in for Azure Key
// Vault. It has a module of its own, so that the product does not depend on the SDK.
//
//	azuresdk VAULT-URL CA-FILE TENANT CLIENT-ID CREDENTIAL-FILE secret|assertion wrap|unwrap KEY VERSION
//
// It reads the value from standard input. It prints the version of the key on one line and then the
// result, or the error code of the vault.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/cloud"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/security/keyvault/azkeys"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// only sends requests to one host, whatever the SDK would like to discover.
type only struct {
	host   string
	client *http.Client
}

func (o only) Do(r *http.Request) (*http.Response, error) {
	if "https://"+r.URL.Host != o.host {
		return nil, fmt.Errorf("%s is not the stand-in", r.URL.Host)
	}
	return o.client.Do(r)
}

func main() {
	vault, tenant, id, credential := os.Args[1], os.Args[3], os.Args[4], string(must(os.ReadFile(os.Args[5])))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(os.Args[2])))
	options := azcore.ClientOptions{
		Cloud:     cloud.Configuration{ActiveDirectoryAuthorityHost: vault},
		Transport: only{vault, &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}},
	}
	var tokens azcore.TokenCredential
	if os.Args[6] == "secret" {
		tokens = must(azidentity.NewClientSecretCredential(tenant, id, credential, &azidentity.ClientSecretCredentialOptions{ClientOptions: options, DisableInstanceDiscovery: true}))
	} else {
		assertion := func(context.Context) (string, error) { return credential, nil }
		tokens = must(azidentity.NewClientAssertionCredential(tenant, id, assertion, &azidentity.ClientAssertionCredentialOptions{ClientOptions: options, DisableInstanceDiscovery: true}))
	}
	keys := must(azkeys.NewClient(vault, tokens, &azkeys.ClientOptions{ClientOptions: options, DisableChallengeResourceVerification: true}))
	in := azkeys.KeyOperationParameters{Algorithm: new(azkeys.EncryptionAlgorithmRSAOAEP256), Value: must(io.ReadAll(os.Stdin))}
	result, err := call(keys, os.Args[7], os.Args[8], os.Args[9], in)
	if response, ok := errors.AsType[*azcore.ResponseError](err); ok {
		fmt.Println(response.ErrorCode)
		return
	}
	fmt.Printf("%s\n%s", must(result, err).KID.Version(), result.Result)
}

func call(keys *azkeys.Client, operation, name, version string, in azkeys.KeyOperationParameters) (azkeys.KeyOperationResult, error) {
	if operation == "wrap" {
		out, err := keys.WrapKey(context.Background(), name, version, in, nil)
		return out.KeyOperationResult, err
	}
	out, err := keys.UnwrapKey(context.Background(), name, version, in, nil)
	return out.KeyOperationResult, err
}
