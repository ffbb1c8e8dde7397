package main

import (
	"context"

	"github.com/cert-manager/cert-manager/internal/vault"
	cmapi "github.com/cert-manager/cert-manager/pkg/apis/certmanager/v1"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/controller-runtime/pkg/client/config"
)

func certManager(ctx context.Context, all manifests, csr []byte) map[string]string {
	var issuer cmapi.Issuer
	var certificate cmapi.Certificate
	all.read("Issuer", &issuer)
	all.read("Certificate", &certificate)
	api := must(kubernetes.NewForConfig(must(config.GetConfig())))
	tokens := func(namespace string) vault.CreateToken { return api.CoreV1().ServiceAccounts(namespace).CreateToken }
	c := must(vault.New(ctx, issuer.Namespace, tokens, nil, &issuer, false))
	check(c.IsVaultInitializedAndUnsealed())
	chain, ca, err := c.Sign(csr, certificate.Spec.Duration.Duration)
	check(err)
	return map[string]string{"tls.crt": string(chain), "ca.crt": string(ca)}
}
