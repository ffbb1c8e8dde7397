package render

import (
	"math"
	"reflect"
	"text/template"
)

// mathFunctions take their left operand last, so that {{ 5 | subtract 2 }} is 3.
func mathFunctions() template.FuncMap {
	return template.FuncMap{
		"add":      operator(func(a, b int64) int64 { return a + b }, func(a, b float64) float64 { return a + b }),
		"subtract": operator(func(a, b int64) int64 { return a - b }, func(a, b float64) float64 { return a - b }),
		"multiply": operator(func(a, b int64) int64 { return a * b }, func(a, b float64) float64 { return a * b }),
		"divide":   operator(func(a, b int64) int64 { return a / b }, func(a, b float64) float64 { return a / b }),
		"modulo":   operator(func(a, b int64) int64 { return a % b }, nil),
		"minimum":  operator(func(a, b int64) int64 { return min(a, b) }, math.Min),
		"maximum":  operator(func(a, b int64) int64 { return max(a, b) }, math.Max),
	}
}

const errOperand = safe("an operand has the wrong type; convert a field with `printf \"%v\" | parseInt`")

// operator computes with integers, unless an operand is a floating-point number.
func operator(integers func(a, b int64) int64, floats func(a, b float64) float64) func(right, left any) (any, error) {
	return func(right, left any) (any, error) {
		a, errLeft := integer(left)
		b, errRight := integer(right)
		if errLeft == nil && errRight == nil {
			return integers(a, b), nil
		}
		x, leftFloat := left.(float64)
		y, rightFloat := right.(float64)
		if errLeft == nil {
			x = float64(a)
		}
		if errRight == nil {
			y = float64(b)
		}
		if floats == nil || errLeft != nil && !leftFloat || errRight != nil && !rightFloat {
			return nil, errOperand
		}
		return floats(x, y), nil
	}
}

func integer(value any) (int64, error) {
	switch v := reflect.ValueOf(value); {
	case v.CanInt():
		return v.Int(), nil
	case v.CanUint() && v.Uint() <= math.MaxInt64:
		return int64(v.Uint()), nil
	}
	return 0, errOperand
}
