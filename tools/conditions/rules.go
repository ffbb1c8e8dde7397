package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

const maxTerms = 3

type violation struct {
	position token.Position
	message  string
	// code is the offending source without whitespace. It identifies the violation across commits.
	code string
}

func findViolations(files []sourceFile) (all []violation, err error) {
	for _, file := range files {
		c := checker{positions: token.NewFileSet(), text: file.text}
		syntax, err := parser.ParseFile(c.positions, file.path, file.text, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		if ast.IsGenerated(syntax) {
			continue
		}
		for node := range ast.Preorder(syntax) {
			c.checkNode(node)
		}
		all = append(all, c.violations...)
	}
	return all, nil
}

// checker collects the violations of one file.
type checker struct {
	positions  *token.FileSet
	text       []byte
	violations []violation
}

func (c *checker) checkNode(node ast.Node) {
	switch node := node.(type) {
	case *ast.IfStmt:
		c.checkInitializer(node)
		c.checkTerms(node.Cond)
	case *ast.ForStmt:
		if node.Cond != nil {
			c.checkTerms(node.Cond)
		}
	case *ast.SwitchStmt:
		if node.Tag != nil {
			return // the cases are values
		}
		for _, clause := range node.Body.List {
			c.checkTerms(clause.(*ast.CaseClause).List...)
		}
	}
}

// checkTerms checks one condition. That of a case can be a list of alternatives.
func (c *checker) checkTerms(alternatives ...ast.Expr) {
	terms := 0
	for _, alternative := range alternatives {
		terms += countTerms(alternative)
	}
	if terms > maxTerms {
		message := fmt.Sprintf("the condition has %d terms, and the limit is %d; name the decision or a part of it", terms, maxTerms)
		c.report(alternatives[0], alternatives[len(alternatives)-1], message)
	}
}

// countTerms counts the operands of && and ||, including those in parentheses.
func countTerms(condition ast.Expr) int {
	switch e := ast.Unparen(condition).(type) {
	case *ast.UnaryExpr:
		return countTerms(e.X)
	case *ast.BinaryExpr:
		if e.Op == token.LAND || e.Op == token.LOR {
			return countTerms(e.X) + countTerms(e.Y)
		}
	}
	return 1
}

func (c *checker) checkInitializer(statement *ast.IfStmt) {
	isTested := func(target ast.Expr) bool { return mentions(statement.Cond, types.ExprString(target)) }
	for _, targets := range assignedTogether(statement.Init) {
		if !slices.ContainsFunc(targets, isTested) {
			message := fmt.Sprintf("the if statement assigns %s, which its condition does not test; assign it on a line of its own", types.ExprString(targets[0]))
			c.report(statement.Init, statement.Cond, message)
			return
		}
	}
}

// assignedTogether returns the targets of each value in a statement. The results of one expression,
// as in `v, ok := m[k]`, form one group, because they cannot be assigned separately.
func assignedTogether(statement ast.Stmt) (groups [][]ast.Expr) {
	switch s := statement.(type) {
	case *ast.IncDecStmt:
		return [][]ast.Expr{{s.X}}
	case *ast.AssignStmt:
		if len(s.Rhs) == 1 {
			return [][]ast.Expr{s.Lhs}
		}
		return slices.Collect(slices.Chunk(s.Lhs, 1))
	}
	return nil
}

// mentions reports whether a condition contains the target. A field of another value does not count
// as a variable with the same name.
func mentions(condition ast.Expr, target string) bool {
	fieldNames := map[ast.Expr]bool{}
	for node := range ast.Preorder(condition) {
		e, isExpression := node.(ast.Expr)
		if !isExpression || fieldNames[e] {
			continue
		}
		if types.ExprString(e) == target {
			return true
		}
		if selector, ok := e.(*ast.SelectorExpr); ok {
			fieldNames[selector.Sel] = true
		}
	}
	return false
}

func (c *checker) report(first, last ast.Node, message string) {
	start, end := c.positions.Position(first.Pos()), c.positions.Position(last.End())
	code := strings.Join(strings.Fields(string(c.text[start.Offset:end.Offset])), "")
	c.violations = append(c.violations, violation{start, message, code})
}
