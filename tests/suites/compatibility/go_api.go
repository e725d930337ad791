// Prints the exported names of the Go package in a folder, one for each line, with their types but without parameter names.
// Further arguments name unexported types, whose exported methods it also prints.
package main

import (
	"fmt"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"log"
	"os"
	"strings"
)

func main() {
	isSource := func(file fs.FileInfo) bool { return !strings.HasSuffix(file.Name(), "_test.go") }
	packages, err := parser.ParseDir(token.NewFileSet(), os.Args[1], isSource, 0)
	if err != nil {
		log.Fatal(err)
	}
	for _, parsed := range packages {
		printMethods(parsed, os.Args[2:])
		// This removes all unexported names.
		exported := doc.New(parsed, "", 0)
		printAll(exported.Funcs, append(exported.Consts, exported.Vars...))
		for _, named := range exported.Types {
			printType(named.Decl.Specs[0].(*ast.TypeSpec))
			printAll(append(named.Funcs, named.Methods...), append(named.Consts, named.Vars...))
		}
	}
}

func printMethods(parsed *ast.Package, receivers []string) {
	ast.Inspect(parsed, func(node ast.Node) bool {
		if method, isFunction := node.(*ast.FuncDecl); isFunction && method.Recv != nil && method.Name.IsExported() {
			receiver := strings.TrimPrefix(types.ExprString(method.Recv.List[0].Type), "*")
			for _, wanted := range receivers {
				if receiver == wanted {
					fmt.Println("method", receiver, method.Name, typeOf(method.Type))
				}
			}
		}
		return true
	})
}

func printAll(functions []*doc.Func, values []*doc.Value) {
	for _, function := range functions {
		fmt.Println("func", function.Recv, function.Name, typeOf(function.Decl.Type))
	}
	for _, value := range values {
		for _, name := range value.Names {
			fmt.Println(value.Decl.Tok, name)
		}
	}
}

func printType(spec *ast.TypeSpec) {
	structure, isStruct := spec.Type.(*ast.StructType)
	if !isStruct {
		fmt.Println("type", spec.Name, typeOf(spec.Type))
		return
	}
	fmt.Println("type", spec.Name, "struct")
	for _, field := range structure.Fields.List {
		if len(field.Names) == 0 {
			fmt.Println("embedded", spec.Name, typeOf(field.Type))
		}
		for _, name := range field.Names {
			fmt.Println("field", spec.Name, name, typeOf(field.Type))
		}
	}
}

func typeOf(expression ast.Expr) string {
	ast.Inspect(expression, func(node ast.Node) bool {
		if function, isFunction := node.(*ast.FuncType); isFunction {
			function.Params, function.Results = withoutNames(function.Params), withoutNames(function.Results)
		}
		return true
	})
	return types.ExprString(expression)
}

func withoutNames(fields *ast.FieldList) *ast.FieldList {
	if fields == nil {
		return nil
	}
	unnamed := &ast.FieldList{}
	for _, field := range fields.List {
		for i := 0; i == 0 || i < len(field.Names); i++ {
			unnamed.List = append(unnamed.List, &ast.Field{Type: field.Type})
		}
	}
	return unnamed
}
