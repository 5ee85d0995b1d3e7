package archtest

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

// visit follows what the statements of a function do.
func (f *flow) visit(node, owner ast.Node) {
	ast.Inspect(node, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncLit:
			f.visit(n.Body, n)
			return false
		case *ast.AssignStmt:
			f.assign(n.Lhs, n.Rhs)
		case *ast.ValueSpec:
			lhs := make([]ast.Expr, len(n.Names))
			for i, name := range n.Names {
				lhs[i] = name
			}
			f.assign(lhs, n.Values)
		case *ast.RangeStmt:
			f.ranging(n)
		case *ast.ReturnStmt:
			f.returning(n, owner)
		case *ast.CallExpr:
			f.calling(n)
		case *ast.CompositeLit:
			f.composing(n)
		}
		return true
	})
}

func (f *flow) assign(lhs, rhs []ast.Expr) {
	for i, to := range lhs {
		switch {
		case len(rhs) == len(lhs):
			if lit, ok := rhs[i].(*ast.FuncLit); ok {
				if id, ok := to.(*ast.Ident); ok {
					f.literals[f.object(id)] = lit
				}
			}
			if f.dirty(rhs[i]) {
				f.markTarget(to)
			}
		case len(rhs) == 1:
			if call, ok := rhs[0].(*ast.CallExpr); ok && f.dirtyResult(call, i) || !ok && f.dirty(rhs[0]) {
				f.markTarget(to)
			}
		}
	}
}

func (f *flow) ranging(n *ast.RangeStmt) {
	if !f.dirty(n.X) {
		return
	}
	if n.Value != nil {
		f.markTarget(n.Value)
	} else if _, isCall := n.X.(*ast.CallExpr); isCall && n.Key != nil { // an iterator
		f.markTarget(n.Key)
	}
}

func (f *flow) returning(n *ast.ReturnStmt, owner ast.Node) {
	for i, r := range n.Results {
		if f.dirty(r) && !f.results[owner][i] {
			if f.results[owner] == nil {
				f.results[owner] = map[int]bool{}
			}
			f.results[owner][i], f.changed = true, true
		}
	}
}

// calling passes arguments on to parameters, and what is written into a builder to
// that.
func (f *flow) calling(call *ast.CallExpr) {
	for _, callee := range f.callees(call) {
		var params []*ast.Ident
		t, _ := typeOf(callee)
		for _, field := range t.Params.List {
			params = append(params, field.Names...)
		}
		for i, arg := range call.Args {
			if len(params) > 0 && f.dirty(arg) {
				f.mark(f.info.Defs[params[min(i, len(params)-1)]])
			}
		}
	}
	if s, ok := call.Fun.(*ast.SelectorExpr); ok && (s.Sel.Name == "WriteString" || s.Sel.Name == "Write") && len(call.Args) == 1 && f.dirty(call.Args[0]) {
		f.markTarget(s.X)
	}
}

func (f *flow) composing(n *ast.CompositeLit) {
	structure, _ := f.underlying(n).(*types.Struct)
	for i, e := range n.Elts {
		pair, keyed := e.(*ast.KeyValueExpr)
		switch {
		case keyed:
			if key, ok := pair.Key.(*ast.Ident); ok && f.dirty(pair.Value) {
				f.mark(f.object(key))
			}
		case structure != nil && i < structure.NumFields() && f.dirty(e):
			f.mark(structure.Field(i))
		}
	}
}

func (f *flow) underlying(e ast.Expr) types.Type {
	if t := f.info.Types[e].Type; t != nil {
		return t.Underlying()
	}
	return nil
}

func typeOf(callee ast.Node) (*ast.FuncType, *ast.BlockStmt) {
	if lit, ok := callee.(*ast.FuncLit); ok {
		return lit.Type, lit.Body
	}
	d := callee.(*ast.FuncDecl)
	return d.Type, d.Body
}

// callees are the functions of the loaded packages that a call may reach.
func (f *flow) callees(call *ast.CallExpr) []ast.Node {
	switch fun := call.Fun.(type) {
	case *ast.FuncLit:
		return []ast.Node{fun}
	case *ast.Ident:
		if lit := f.literals[f.object(fun)]; lit != nil {
			return []ast.Node{lit}
		}
		if d := f.functions[f.object(fun)]; d != nil {
			return []ast.Node{d}
		}
	case *ast.SelectorExpr:
		obj, ok := f.object(fun.Sel).(*types.Func)
		if d := f.functions[obj]; ok && d != nil {
			return []ast.Node{d}
		}
		if ok && obj.Pkg() != nil && strings.HasPrefix(obj.Pkg().Path(), f.pkg.Path()) {
			return f.implementations(obj)
		}
	}
	return nil
}

// implementations are methods that a call of an interface's may reach: those of
// that name, with as many parameters and results.
func (f *flow) implementations(method *types.Func) (all []ast.Node) {
	want := method.Signature()
	for _, d := range f.methods[method.Name()] {
		t, _ := typeOf(d)
		if t.Params.NumFields() == want.Params().Len() && t.Results.NumFields() == want.Results().Len() {
			all = append(all, d)
		}
	}
	return all
}

func (f *flow) dirtyResult(call *ast.CallExpr, i int) bool {
	callees := f.callees(call)
	for _, callee := range callees {
		if f.results[callee][i] {
			return true
		}
	}
	return len(callees) == 0 && f.dirty(call)
}

// dirty reports whether an expression may hold something from outside.
func (f *flow) dirty(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.Ident:
		return f.tainted[f.object(e)]
	case *ast.SelectorExpr:
		return f.outside(e) || f.tainted[f.object(e.Sel)]
	case *ast.BinaryExpr:
		return e.Op == token.ADD && (f.dirty(e.X) || f.dirty(e.Y))
	case *ast.ParenExpr:
		return f.dirty(e.X)
	case *ast.IndexExpr:
		return f.dirty(e.X)
	case *ast.SliceExpr:
		return f.dirty(e.X)
	case *ast.StarExpr:
		return f.dirty(e.X)
	case *ast.UnaryExpr:
		return f.dirty(e.X)
	case *ast.CallExpr:
		return f.dirtyCall(e)
	case *ast.CompositeLit:
		if _, isList := e.Type.(*ast.ArrayType); isList {
			if slices.ContainsFunc(e.Elts, f.dirty) {
				return true
			}
		}
	}
	return false
}

// dirtyCall: a function of ours by its results; one of others passes on what it
// gets, unless what it gives is a number, or digits.
func (f *flow) dirtyCall(call *ast.CallExpr) bool {
	if callees := f.callees(call); len(callees) > 0 {
		return f.dirtyResult(call, 0)
	}
	if id, ok := call.Fun.(*ast.Ident); ok && (id.Name == "len" || id.Name == "make" || id.Name == "new") {
		return false
	}
	if s, ok := call.Fun.(*ast.SelectorExpr); ok {
		if x, ok := s.X.(*ast.Ident); ok && (x.Name == "strconv" || x.Name == "hex") {
			return false
		}
		if f.dirty(s.X) {
			return true
		}
	}
	return slices.ContainsFunc(call.Args, f.dirty)
}
