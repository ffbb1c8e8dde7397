//go:build accept && linux

package workloads

import (
	"strings"
)

// credentials checks what the service accounts of the injector and the controller can do. A join
// needs a token of a pod in the nodes' namespace.
func (s site) credentials() {
	const controller = " --as system:serviceaccount:" + system + ":conclave-sync"
	try := func(stdin, words string) (string, error) {
		return s.node.Try(stdin, "kubectl", strings.Fields(words)...)
	}
	for _, name := range []string{"conclave-injector", "conclave-sync"} {
		as := " --as system:serviceaccount:" + system + ":" + name
		for _, namespace := range []string{"conclave", system, "kube-system"} {
			rules := s.kubectl("auth can-i --list --no-headers -n " + namespace + as)
			for rule := range strings.Lines(rules) {
				switch resource, _, _ := strings.Cut(rule, " "); {
				case resource == "", strings.HasPrefix(resource, "selfsubject"), strings.HasPrefix(resource, "clustertrustbundles"): // every account has these
				case name == "conclave-sync" && strings.HasPrefix(resource, "syncedsecrets"):
				case namespace == system && resource == "configmaps" && strings.Contains(rule, "[conclave-ca]") && strings.Contains(rule, "[list watch]"):
				default:
					s.Errorf("%s has this permission in %s: %s", name, namespace, rule)
				}
			}
		}
		jwt := s.save(name+".jwt", s.kubectl("create token --audience conclave -n "+system+" "+name))
		s.awaitFailure("bound_service_account_names", "", "conclave write auth/kubernetes/login role=billing jwt=@"+jwt)
	}

	// Even a grant in the nodes' namespace, which an operator might make by mistake, gives nothing.
	s.kubectl("create role -n conclave mistake --verb create --resource serviceaccounts/token")
	s.kubectl("create rolebinding -n conclave mistake --role mistake --serviceaccount " + system + ":conclave-sync")
	s.awaitFailure("own namespaces", "", "kubectl create token -n conclave conclave --duration 10m --audience conclave"+controller)
	s.kubectl("delete -n conclave rolebinding/mistake")

	s.kubectl("create role -n prod spare --verb get,create,patch --resource secrets --resource-name spare")
	s.kubectl("create rolebinding -n prod spare --role spare --serviceaccount " + system + ":conclave-sync")
	const (
		token = "create token -n prod --duration 10m "
		patch = "patch -n prod deployment/billing --dry-run=server --type merge -p "
		apply = "apply -n prod --server-side --dry-run=server -f -"
		owned = `apiVersion: v1
kind: Secret
type: TYPE
metadata: {name: spare, annotations: {kubernetes.io/service-account.name: default},
  ownerReferences: [{apiVersion: conclave-secrets.io/v1alpha1, kind: SyncedSecret, name: spare, uid: "1"}]}`
	)
	s.node.Wait(s, func() error {
		_, err := try(strings.Replace(owned, "TYPE", "Opaque", 1), apply+controller)
		return err
	})
	for _, c := range []struct{ words, stdin, denial string }{
		{words: token + "billing --audience conclave"},
		{words: token + "default --audience conclave", denial: "cannot create"},
		{words: token + "billing", denial: "only unbound tokens"},
		{words: token + "billing --audience conclave-join", denial: "only unbound tokens"},
		{words: token + "billing --audience conclave --duration 24h", denial: "only unbound tokens"},
		{words: patch + `{"spec":{"template":{"metadata":{"annotations":{"sync.conclave-secrets.io/other":"1"}}}}}`},
		{words: patch + `{"spec":{"template":{"metadata":{"annotations":{"conclave-secrets.io/inject":"true"}}}}}`, denial: "only its own annotations"},
		{words: patch + `{"spec":{"template":{"metadata":{"labels":{"identity":"other"}}}}}`, denial: "only its own annotations"},
		{words: patch + `{"spec":{"template":{"spec":{"serviceAccountName":"other"}}}}`, denial: "only its own annotations"},
		{words: patch + `{"spec":{"replicas":0}}`, denial: "only its own annotations"},
		{words: apply, stdin: strings.Replace(owned, "TYPE", "kubernetes.io/service-account-token", 1), denial: "no service account token"},
		{words: apply, stdin: "apiVersion: v1\nkind: Secret\nmetadata: {name: spare}", denial: "only the Secret of a SyncedSecret"},
		{words: "get -n prod secrets", denial: "cannot list"},
	} {
		if _, err := try(c.stdin, c.words+controller); (err == nil) != (c.denial == "") || err != nil && !strings.Contains(err.Error(), c.denial) {
			s.Errorf("kubectl %s: the error is %v, and should be %q", c.words, err, c.denial)
		}
	}

	// The controller can adopt only a Secret that has both its label and its state.
	for i, words := range []string{
		"create -n prod secret generic spare", "label -n prod secret/spare app.kubernetes.io/managed-by=conclave", "annotate -n prod secret/spare conclave-secrets.io/state=restored",
	} {
		s.kubectl(words)
		if _, err := try(strings.Replace(owned, "TYPE", "Opaque", 1), apply+controller); (err == nil) != (i == 2) {
			s.Errorf("the adoption after kubectl %s: %v", words, err)
		}
	}

	// The webhook does not receive the pods of the nodes' namespace.
	template := podTemplate("node", "true", own, object{"inject": "true", "role": "shop", "fields": "secret/billing/db"})
	template["metadata"].(object)["namespace"], template["spec"].(object)["serviceAccountName"] = "conclave", "conclave"
	if out, err := try(pod(template), "create --dry-run=server -o yaml -f -"); err != nil || strings.Contains(out, "conclave-agent") {
		s.Errorf("the pod is %s: %v", out, err)
	}
}
