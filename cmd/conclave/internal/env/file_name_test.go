package env

import "testing"

func TestFileNamesSuggestEnvironments(t *testing.T) {
	t.Parallel()
	usual, regional := []string{"dev", "staging", "prod"}, []string{"sandbox", "production", "prod-eu", "prod-us"}
	for _, test := range []struct {
		file, selected string
		existing       []string
		want           string
	}{
		{".env", "dev", usual, ""},
		{"-", "prod", usual, ""},
		{"products.env", "dev", usual, ""},
		{".env.production", "dev", usual, "prod"},
		{".env.production", "dev", nil, "prod"},
		{".env.production", "prod", usual, ""},
		{"PROD_secrets.json", "staging", usual, "prod"},
		{".env.local", "dev", usual, ""},
		{".env.local", "prod", usual, "dev"},
		{".env.production.local", "dev", usual, "prod"},
		{".env.production.local", "prod", usual, ""},
		{".env.test", "prod", usual, "test"},
		{"prod-to-staging.env", "staging", usual, ""},
		{"sandbox.env", "production", regional, "sandbox"},
		{".env.prod", "production", regional, ""},
		{".env.prod", "prod-eu", []string{"prod-eu", "prod-us"}, ""},
		{".env.production.us", "prod-eu", regional, "prod-us"},
		{".env.production.eu", "production", regional, "prod-eu"},
	} {
		if got := suggestedEnvironment(test.file, test.selected, test.existing); got != test.want {
			t.Errorf("%s for %s suggests %q, want %q", test.file, test.selected, got, test.want)
		}
	}
}
