package view

import "encoding/json"

// Variables edits an environment inside a Form.
type Variables struct {
	Rows   []Variable
	Shared []SharedVariable
	// Roles are the suggestions for VariableState.Role.
	Roles []string
	// OffersRoles adds the type AsRole.
	OffersRoles bool
	// Readable offers to reveal the stored values.
	Readable bool
	// ReadOnly hides the controls that edit.
	ReadOnly bool
}

// Variable is a row of Variables. The names of its controls end with its index.
type Variable struct {
	VariableState
	// Was is the state before any edit. It has no name in a new row, and no value until that is
	// revealed.
	Was         VariableState
	Placeholder string
	About       Cell
	Focus       bool
	// Setting says that the value of Was is no secret, and stays visible.
	Setting bool
}

// SharedVariable is a variable that the environment gets from a shared set.
type SharedVariable struct {
	Name  string
	Value Cell
	Edit  Span
}

// VariableState has the controls of a row, under their names.
type VariableState struct {
	Name   string `json:"name,omitempty"`
	Value  string `json:"value,omitempty"`
	Type   string `json:"type,omitempty"`
	Role   string `json:"role,omitempty"`
	File   bool   `json:"file,omitempty"`
	Empty  bool   `json:"empty,omitempty"`
	CRLF   bool   `json:"crlf,omitempty"`
	Remove bool   `json:"remove,omitempty"`
}

// The types of a variable. The empty string is text.
const (
	AsReference = "reference"
	AsRole      = "role"
)

// JSON returns the state for a hidden field.
func (s VariableState) JSON() string {
	text, _ := json.Marshal(s) // strings and booleans always encode
	return string(text)
}

// Changes shows the differences between two sets of variables.
type Changes []Change

// Change is the difference in one variable.
type Change struct {
	Name          string
	Action        Span
	Before, After Span
	Aside         Cell
	Warnings      []string
}

// Review is the last step of a Form. A script removes it when the form's other fields change.
type Review struct {
	Title  string
	Blocks []Block
	Fields []Field
	// Button sends the action "save". It is empty if there is nothing to save.
	Button string
}

func (*Variables) template() string { return "variables" }
func (Changes) template() string    { return "changes" }
