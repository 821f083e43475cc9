package stylecheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	hiddenEffect = "move the statement out of the header, which may only declare what its condition tests"
	manyValues   = "assign three or more values in separate statements"
)

// violation returns the remedy if a node breaks the rule of one effect per statement, or else "".
func violation(node ast.Node) string {
	switch s := node.(type) {
	case *ast.AssignStmt:
		if len(s.Rhs) > 2 {
			return manyValues
		}
	case *ast.IfStmt:
		if hidesEffect(s.Init, s.Cond) {
			return hiddenEffect
		}
	case *ast.SwitchStmt:
		if hidesEffect(s.Init, s.Tag, s.Body) {
			return hiddenEffect
		}
	case *ast.TypeSwitchStmt:
		if hidesEffect(s.Init, s.Assign) {
			return hiddenEffect
		}
	}
	return ""
}

// hidesEffect reports whether init, which may be nil, does anything but declare a variable that one
// of the conditions uses.
func hidesEffect(init ast.Stmt, conditions ...ast.Node) bool {
	if init == nil {
		return false
	}
	assignment, ok := init.(*ast.AssignStmt)
	if !ok || assignment.Tok != token.DEFINE {
		return true
	}

	declared := map[string]bool{}
	for _, variable := range assignment.Lhs {
		declared[variable.(*ast.Ident).Name] = true
	}

	for _, condition := range conditions {
		if condition == nil {
			continue
		}
		for node := range ast.Preorder(condition) {
			if id, ok := node.(*ast.Ident); ok && declared[id.Name] {
				return false
			}
		}
	}
	return true
}

func TestViolation(t *testing.T) {
	for statement, want := range map[string]string{
		"if err := f(); err != nil {}":       "",
		"if v, ok := m[k]; ok { use(v) }":    "",
		"switch n := f(); { case n > 0: }":   "",
		"lo, hi = hi, lo":                    "",
		"a, b, err := f()":                   "",
		"if err = f(); err != nil {}":        hiddenEffect,
		"if n += 2; n > 3 {}":                hiddenEffect,
		"if f(); done {}":                    hiddenEffect,
		"if v := f(); done { use(v) }":       hiddenEffect,
		"switch n = f(); n {}":               hiddenEffect,
		"switch v = f(); v.(type) {}":        hiddenEffect,
		"name, size, done := \"\", 0, false": manyValues,
	} {
		function, err := parser.ParseExpr("func() {" + statement + "}")
		require.NoError(t, err)
		assert.Equal(t, want, violation(function.(*ast.FuncLit).Body.List[0]), statement)
	}
}

// TestOneEffectPerStatement checks all Go files, whatever their module and build constraints.
func TestOneEffectPerStatement(t *testing.T) {
	const root = "../.."
	checked := 0
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == root {
			return err
		}

		name := entry.Name()
		if entry.IsDir() && (name == "bin" || name == "testdata" || strings.HasPrefix(name, ".")) {
			return fs.SkipDir
		}
		if filepath.Ext(name) == ".go" {
			checkFile(t, path)
			checked++
		}
		return nil
	})

	require.NoError(t, err)
	assert.Greater(t, checked, 100, "the walk must cover the repository")
}

func checkFile(t *testing.T, path string) {
	t.Helper()
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, nil, parser.ParseComments|parser.SkipObjectResolution)
	require.NoError(t, err)
	if ast.IsGenerated(file) {
		return
	}

	for node := range ast.Preorder(file) {
		remedy := violation(node)
		assert.Emptyf(t, remedy, "%s: %s", positions.Position(node.Pos()), remedy)
	}
}
