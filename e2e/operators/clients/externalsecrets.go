package main

import (
	"context"
	"errors"
	"fmt"

	esv1 "github.com/external-secrets/external-secrets/apis/externalsecrets/v1"
	"github.com/external-secrets/external-secrets/apis/externalsecrets/v1alpha1"
	"github.com/external-secrets/external-secrets/pkg/provider/vault"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// caConfigMap is a Kubernetes client that has only the ConfigMap with the CA.
type caConfigMap struct {
	client.Client
	ca string
}

func (c caConfigMap) Get(_ context.Context, _ client.ObjectKey, into client.Object, _ ...client.GetOption) error {
	into.(*corev1.ConfigMap).Data = map[string]string{"ca.crt": c.ca}
	return nil
}

func externalSecrets(ctx context.Context, all manifests, ca []byte) map[string]string {
	var store esv1.SecretStore
	var external esv1.ExternalSecret
	var push v1alpha1.PushSecret
	all.read("SecretStore", &store)
	all.read("ExternalSecret", &external)
	all.read("PushSecret", &push)
	provider := &vault.Provider{NewVaultClient: vault.NewVaultClient}
	must(provider.ValidateStore(&store))
	c := must(provider.NewClient(ctx, &store, caConfigMap{ca: string(ca)}, store.Namespace))
	out := map[string]string{"store": must(c.Validate()).String()}

	for _, data := range external.Spec.Data {
		out[data.SecretKey] = string(must(c.GetSecret(ctx, data.RemoteRef)))
	}
	for _, from := range external.Spec.DataFrom {
		for key, value := range must(c.GetSecretMap(ctx, *from.Extract)) {
			out[key] = string(value)
		}
	}
	ref := external.Spec.Data[0].RemoteRef
	ref.Version = "1"
	out["first version"] = string(must(c.GetSecret(ctx, ref)))
	_, err := c.GetSecret(ctx, esv1.ExternalSecretDataRemoteRef{Key: "billing/absent"})
	out["absent"] = fmt.Sprint(errors.Is(err, esv1.NoSecretErr))
	_, err = c.GetSecret(ctx, esv1.ExternalSecretDataRemoteRef{Key: "payroll/db"})
	out["denied"] = fmt.Sprint(err != nil && !errors.Is(err, esv1.NoSecretErr))

	data := push.Spec.Data[0]
	check(c.PushSecret(ctx, &corev1.Secret{Data: map[string][]byte{data.GetSecretKey(): []byte("from a pod")}}, data))
	out["pushed"] = string(must(c.GetSecret(ctx, esv1.ExternalSecretDataRemoteRef{Key: data.GetRemoteKey(), Property: data.GetProperty()})))
	out["found by name"] = fmt.Sprint(len(must(c.GetAllSecrets(ctx, esv1.ExternalSecretFind{Path: new("billing"), Name: &esv1.FindName{RegExp: "db$"}}))))
	tags := map[string]string{"managed-by": "external-secrets"}
	out["found by tag"] = fmt.Sprint(len(must(c.GetAllSecrets(ctx, esv1.ExternalSecretFind{Path: new("billing"), Tags: tags}))))
	check(c.DeleteSecret(ctx, data.Match.RemoteRef))
	out["exists after deletion"] = fmt.Sprint(must(c.SecretExists(ctx, data.Match.RemoteRef)))
	check(c.Close(ctx))
	return out
}
