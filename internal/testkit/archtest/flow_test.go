package archtest

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A loader checks types of our own packages; those of others stay unknown, which
// is enough to follow strings of ours.
type loader struct {
	root string
	fset *token.FileSet
	done map[string]*loaded // by folder
}

type loaded struct {
	pkg   *types.Package
	info  *types.Info
	files []*ast.File
}

func (l *loader) load(folder string) (*loaded, error) {
	if p := l.done[folder]; p != nil {
		return p, nil
	}
	files, err := sourcesOf(l.fset, filepath.Join(l.root, filepath.FromSlash(folder)))
	if err != nil {
		return nil, err
	}
	p := l.check(folder, files)
	l.done[folder] = p
	return p, nil
}

// loadWith loads a package together with internal packages, given relative to its
// folder, so that values are followed across their boundaries.
func (l *loader) loadWith(folder string, internal ...string) (*loaded, error) {
	p, err := l.load(folder)
	if err != nil {
		return nil, err
	}
	all := &loaded{p.pkg, p.info, slices.Clone(p.files)}
	for _, name := range internal {
		q, err := l.load(path.Join(folder, name))
		if err != nil {
			return nil, err
		}
		all.files = append(all.files, q.files...)
		maps.Copy(all.info.Defs, q.info.Defs)
		maps.Copy(all.info.Uses, q.info.Uses)
		maps.Copy(all.info.Selections, q.info.Selections)
		maps.Copy(all.info.Types, q.info.Types)
	}
	return all, nil
}

func (l *loader) check(folder string, files []*ast.File) *loaded {
	info := &types.Info{
		Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}, Selections: map[*ast.SelectorExpr]*types.Selection{},
		Types: map[ast.Expr]types.TypeAndValue{},
	}
	cfg := types.Config{Importer: l, Error: func(error) {}} // what others declare is not known
	pkg, _ := cfg.Check(module+"/"+folder, l.fset, files, info)
	return &loaded{pkg, info, files}
}

// Import is that of ours, or an empty one.
func (l *loader) Import(name string) (*types.Package, error) {
	if folder, ok := strings.CutPrefix(name, module+"/"); ok {
		p, err := l.load(folder)
		if err != nil {
			return nil, err
		}
		return p.pkg, nil
	}
	base := path.Base(name)
	if len(base) > 1 && base[0] == 'v' && base[1] >= '0' && base[1] <= '9' {
		base = path.Base(path.Dir(name))
	}
	p := types.NewPackage(name, base)
	p.MarkComplete()
	return p, nil
}

// A flow finds out which variables, fields and results may hold a value from
// outside, in whatever order statements run.
type flow struct {
	*loaded
	fset       *token.FileSet
	tainted    map[types.Object]bool
	results    map[ast.Node]map[int]bool // of *ast.FuncDecl and *ast.FuncLit
	functions  map[types.Object]ast.Node
	methods    map[string][]ast.Node     // by name, for calls through an interface
	literals   map[types.Object]ast.Node // functions that variables hold
	changed    bool
	statements int
	found      []string
}

func newFlow(p *loaded, fset *token.FileSet) *flow {
	f := &flow{loaded: p, fset: fset, tainted: map[types.Object]bool{}, results: map[ast.Node]map[int]bool{}, functions: map[types.Object]ast.Node{}, methods: map[string][]ast.Node{}, literals: map[types.Object]ast.Node{}}
	for _, file := range p.files {
		for _, decl := range file.Decls {
			if d, ok := decl.(*ast.FuncDecl); ok {
				f.functions[f.info.Defs[d.Name]] = d
				if d.Recv != nil {
					f.methods[d.Name.Name] = append(f.methods[d.Name.Name], d)
				}
				if file.Name.Name == p.pkg.Name() && d.Name.IsExported() && !runsSQL(d.Name.Name) && (d.Recv == nil || ast.IsExported(receiver(d))) {
					f.markParameters(d.Type)
				}
			}
		}
	}
	return f
}

func receiver(d *ast.FuncDecl) string {
	t := d.Recv.List[0].Type
	if star, ok := t.(*ast.StarExpr); ok {
		t = star.X
	}
	if id, ok := t.(*ast.Ident); ok {
		return id.Name
	}
	return ""
}

func (f *flow) markParameters(t *ast.FuncType) {
	for _, field := range t.Params.List {
		for _, name := range field.Names {
			if obj := f.info.Defs[name]; obj != nil && isText(obj.Type()) {
				f.mark(obj)
			}
		}
	}
}

// isText: strings and bytes, and lists of them.
func isText(t types.Type) bool {
	switch t := t.Underlying().(type) {
	case *types.Basic:
		return t.Kind() == types.String
	case *types.Slice:
		b, ok := t.Elem().Underlying().(*types.Basic)
		return ok && (b.Kind() == types.Byte || b.Kind() == types.String)
	}
	return false
}

// run goes on until nothing new is found.
func (f *flow) run() {
	for f.changed = true; f.changed; {
		f.changed = false
		f.walk()
	}
}

func (f *flow) walk() {
	for _, file := range f.files {
		for _, decl := range file.Decls {
			if d, ok := decl.(*ast.FuncDecl); ok && d.Body != nil {
				f.visit(d.Body, d)
			} else if !ok {
				f.visit(decl, nil)
			}
		}
	}
}

func (f *flow) mark(obj types.Object) {
	if obj != nil && !f.tainted[obj] {
		f.tainted[obj], f.changed = true, true
	}
}

func (f *flow) markTarget(e ast.Expr) {
	switch e := e.(type) {
	case *ast.Ident:
		f.mark(f.object(e))
	case *ast.SelectorExpr:
		f.mark(f.object(e.Sel))
	case *ast.IndexExpr:
		f.markTarget(e.X)
	case *ast.StarExpr:
		f.markTarget(e.X)
	}
}

func (f *flow) object(id *ast.Ident) types.Object {
	if obj := f.info.Defs[id]; obj != nil {
		return obj
	}
	return f.info.Uses[id]
}

// outside: a text in a type of one of the contracts.
func (f *flow) outside(e *ast.SelectorExpr) bool {
	s := f.info.Selections[e]
	if s == nil || s.Kind() != types.FieldVal || s.Obj().Pkg() == nil || !isText(s.Obj().Type()) {
		return false
	}
	p := s.Obj().Pkg().Path()
	return p == module+"/storage" || p == module+"/transport"
}

// constant texts with one of these are SQL.
var sqlWord = regexp.MustCompile(`\b(SELECT|INSERT|UPDATE|DELETE|CREATE|DROP|ALTER|FROM|WHERE|JOIN|VALUES|SET|ORDER BY|LIMIT|AND|IN|PRAGMA|SAVEPOINT|UNION|CASE)\b`)

// leaks are the statements with something from outside in their text.
func (f *flow) leaks() []string {
	for _, file := range f.files {
		inner := map[ast.Expr]bool{}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.BinaryExpr:
				if n.Op == token.ADD && !inner[n] {
					f.statement(operands(n, inner))
				}
			case *ast.CallExpr:
				f.sink(n)
			}
			return true
		})
	}
	slices.Sort(f.found)
	return f.found
}

func (f *flow) statement(parts []ast.Expr) {
	text := ""
	for _, p := range parts {
		if lit, ok := p.(*ast.BasicLit); ok && lit.Kind == token.STRING {
			s, _ := strconv.Unquote(lit.Value)
			text += s
		}
	}
	if !sqlWord.MatchString(text) {
		return
	}
	f.statements++
	for _, p := range parts {
		f.report(p)
	}
}

func (f *flow) report(e ast.Expr) {
	if f.dirty(e) {
		f.found = append(f.found, fmt.Sprintf("%s: %s comes from outside, and becomes part of a statement; bind it", f.fset.Position(e.Pos()), types.ExprString(e)))
	}
}

// sink looks at calls that make or run a statement.
func (f *flow) sink(call *ast.CallExpr) {
	s, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || len(call.Args) == 0 {
		return
	}
	switch s.Sel.Name {
	case "Sprintf":
		f.statement(call.Args)
	case "Exec", "Raw", "Query", "QueryRow":
		f.report(call.Args[0])
	}
	isStmt := len(call.Args) == 2 && call.Ellipsis.IsValid() // a prepared one, with arguments alone
	if runsSQL(s.Sel.Name) && len(call.Args) > 1 && !isStmt {
		f.report(call.Args[1])
	}
}

// runsSQL: methods of database/sql whose second argument is a statement. Ours of
// that name pass on what they get.
func runsSQL(method string) bool {
	switch method {
	case "ExecContext", "QueryContext", "QueryRowContext", "PrepareContext":
		return true
	}
	return false
}

// operands are those of a sum of strings; inner gets the sums in it.
func operands(e ast.Expr, inner map[ast.Expr]bool) []ast.Expr {
	switch x := e.(type) {
	case *ast.ParenExpr:
		return operands(x.X, inner)
	case *ast.BinaryExpr:
		if x.Op == token.ADD {
			inner[x] = true
			return append(operands(x.X, inner), operands(x.Y, inner)...)
		}
	}
	return []ast.Expr{e}
}
