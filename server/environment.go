package server

import (
	"errors"
	"fmt"
	"os"

	"github.com/hashicorp/hcl/v2"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/function"
)

// configFunctions has env("NAME") and env("NAME", "default") for the configuration file.
var configFunctions = &hcl.EvalContext{Functions: map[string]function.Function{
	"env": function.New(&function.Spec{
		Params:   []function.Parameter{{Name: "name", Type: cty.String}},
		VarParam: &function.Parameter{Name: "default", Type: cty.String},
		Type:     function.StaticReturnType(cty.String),
		Impl:     lookUpVariable,
	}),
}}

func lookUpVariable(args []cty.Value, _ cty.Type) (cty.Value, error) {
	name := args[0].AsString()
	switch value := os.Getenv(name); {
	case len(args) > 2:
		return cty.NilVal, errors.New("it takes a name and at most one default")
	case value != "":
		return cty.StringVal(value), nil
	case len(args) == 2:
		return args[1], nil
	}
	return cty.NilVal, fmt.Errorf("the environment variable %s is empty or not set", name)
}
