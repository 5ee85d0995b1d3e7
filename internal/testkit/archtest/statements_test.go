package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
)

// TestEachStatementStatesOneFact reads the source of all modules, except tests and generated files.
func TestEachStatementStatesOneFact(t *testing.T) {
	t.Parallel()
	files := os.DirFS(moduleRoot(t))
	positions := token.NewFileSet()
	err := fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (d.Name() == "testdata" || strings.ContainsAny(d.Name()[:1], "._")):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(positions, name, text, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil || ast.IsGenerated(file) {
			return err
		}
		for _, s := range compoundStatements(file) {
			t.Errorf("%s: this statement does several things; write one statement for each", positions.Position(s.Pos()))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestCompoundStatementsAreFound(t *testing.T) {
	t.Parallel()
	for statement, compound := range map[string]bool{
		"a, b = 1, 2":                      true,
		"a, b, c := 1, 2, 3":               true,
		"if wake(); ready {}":              true,
		"if n++; n > 1 {}":                 true,
		"if s.n = 1; ready {}":             true,
		"if a, b = f(), g(); a {}":         true,
		"if ready {} else if f(); done {}": true,
		"switch f(); {}":                   true,
		"switch n = 1; {}":                 true,

		"a, b := 1, 2":                      false,
		"a, err = f()":                      false,
		"a, b = b, a":                       false,
		"taken, q.rows = q.rows, nil":       false,
		"if err := f(); err != nil {}":      false,
		"if s.n = f(); s.n > 0 {}":          false,
		"switch n := f(); {}":               false,
		"for ; ; i, j = i+1, j-1 { break }": false,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p; func f() { "+statement+" }", parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		if found := len(compoundStatements(file)) > 0; found != compound {
			t.Errorf("%s: found is %t, want %t", statement, found, compound)
		}
	}
}

// compoundStatements returns the assignments of several facts, and the effects that hide before a condition.
func compoundStatements(file *ast.File) (found []ast.Stmt) {
	for node := range ast.Preorder(file) {
		var body []ast.Stmt
		switch n := node.(type) {
		case *ast.BlockStmt:
			body = n.List
		case *ast.CaseClause:
			body = n.Body
		case *ast.CommClause:
			body = n.Body
		case *ast.IfStmt:
			if n.Init != nil && !prepares(n.Init, n.Cond) {
				found = append(found, n)
			}
		case *ast.SwitchStmt:
			if n.Init != nil && !isDeclaration(n.Init) && !prepares(n.Init, n.Tag) {
				found = append(found, n)
			}
		}
		for _, s := range body {
			if assignment, ok := s.(*ast.AssignStmt); ok && assignsSeveralFacts(assignment) {
				found = append(found, s)
			}
		}
	}
	return found
}

func isDeclaration(s ast.Stmt) bool {
	assignment, ok := s.(*ast.AssignStmt)
	return ok && assignment.Tok == token.DEFINE
}

// assignsSeveralFacts allows a declaration of two values, and a pair that exchanges a value or takes one and replaces it.
func assignsSeveralFacts(s *ast.AssignStmt) bool {
	if len(s.Rhs) != 2 {
		return len(s.Rhs) > 2
	}
	same := func(a, b ast.Expr) bool { return types.ExprString(a) == types.ExprString(b) }
	return !isDeclaration(s) && !same(s.Lhs[0], s.Rhs[1]) && !same(s.Lhs[1], s.Rhs[0])
}

// prepares reports whether first only computes a value that the condition uses. The condition may be nil.
func prepares(first ast.Stmt, condition ast.Expr) bool {
	assignment, ok := first.(*ast.AssignStmt)
	if !ok || condition == nil || len(assignment.Rhs) > 1 && !isDeclaration(first) {
		return false
	}
	var used []string
	for node := range ast.Preorder(condition) {
		if name, ok := node.(*ast.Ident); ok {
			used = append(used, name.Name)
		}
	}
	return slices.ContainsFunc(assignment.Lhs, func(target ast.Expr) bool { return slices.Contains(used, targetName(target)) })
}

// targetName returns the variable or field that an assignment to target changes.
func targetName(target ast.Expr) string {
	switch t := target.(type) {
	case *ast.SelectorExpr:
		return t.Sel.Name
	case *ast.IndexExpr:
		return targetName(t.X)
	case *ast.StarExpr:
		return targetName(t.X)
	}
	return types.ExprString(target)
}
