// Asks Kubernetes' own libraries what the tools have to know of its built-in types.
//
//	go run . types > ../../tools/src/kubernetes/types.txt
//	go run . objects < objects.txt > new.txt
//
// The first writes their fields, with names and numbers. The second stores each object as an API server does,
// and prints it as kubectl does. go.mod names the release. For another one, such as 1.38.0, run this first:
//
//	go get k8s.io/{api,apimachinery,client-go,apiextensions-apiserver,kube-aggregator}@v0.38.0 && go mod tidy
package main

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
	"os"
	"reflect"
	"runtime/debug"
	"sort"
	"strings"

	apps "k8s.io/api/apps/v1"
	extensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	extensionsbeta "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1beta1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/client-go/kubernetes/scheme"
	registration "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"sigs.k8s.io/yaml"
)

// Types with an encoding of their own.
var special = map[string]string{
	"Time": "time", "MicroTime": "microtime", "Duration": "duration", "Quantity": "quantity",
	"IntOrString": "intorstring", "RawExtension": "json", "FieldsV1": "json", "JSON": "json",
	"JSONSchemaPropsOrBool": "schemaorbool", "JSONSchemaPropsOrArray": "schemaorarray",
	"JSONSchemaPropsOrStringArray": "schemaorstrings",
}

type message struct {
	name   string
	fields []field
}

type field struct {
	before string // name, number and rule
	kind   string // of the value, without the message's name
	of     reflect.Type
}

var messages = map[reflect.Type]*message{}

func kind(t reflect.Type) (string, reflect.Type) {
	if name, ok := special[t.Name()]; ok {
		return name, nil
	}
	marshals := false
	if _, ok := reflect.PointerTo(t).MethodByName("Marshal"); ok {
		marshals = true
	}
	switch t.Kind() {
	case reflect.Pointer:
		return kind(t.Elem())
	case reflect.String:
		return "string", nil
	case reflect.Bool:
		return "bool", nil
	case reflect.Int, reflect.Int32, reflect.Int64, reflect.Uint8, reflect.Uint32:
		return "int", nil
	case reflect.Float64:
		return "float", nil
	case reflect.Slice:
		if marshals {
			return "strings", nil
		}
		if t.Elem().Kind() == reflect.Uint8 {
			return "bytes", nil
		}
		name, of := kind(t.Elem())
		return "[]" + name, of
	case reflect.Map:
		name, of := kind(t.Elem())
		return "{}" + name, of
	case reflect.Struct:
		visit(t)
		return "", t
	}
	panic(t.String())
}

func visit(t reflect.Type) {
	if messages[t] != nil {
		return
	}
	m := &message{name: t.Name()}
	messages[t] = m
	for i := 0; i < t.NumField(); i++ {
		f := t.Field(i)
		json, tag := f.Tag.Get("json"), f.Tag.Get("protobuf")
		if tag == "" || json == "-" {
			continue
		}
		number := strings.Split(tag, ",")[1]
		options := strings.Split(json, ",")
		name, options := options[0], options[1:]
		empty, zero := false, false
		for _, option := range options {
			empty, zero = empty || option == "omitempty", zero || option == "omitzero"
		}
		what, of := kind(f.Type)
		rule := ""
		switch {
		case name == "":
			rule = "<"
		case f.Type.Kind() == reflect.Pointer && (empty || zero):
			rule = "?"
		case f.Type.Kind() == reflect.Pointer:
			rule = "~"
		case zero || empty && f.Type.Kind() != reflect.Struct:
		default:
			rule = "!"
		}
		m.fields = append(m.fields, field{name + "=" + number + rule, what, of})
	}
}

func main() {
	for _, add := range []func(*runtime.Scheme) error{
		extensions.AddToScheme, extensionsbeta.AddToScheme, registration.AddToScheme,
	} {
		if err := add(scheme.Scheme); err != nil {
			panic(err)
		}
	}
	if os.Args[1] == "objects" {
		objects()
	} else {
		types()
	}
}

func types() {
	kinds := map[string]reflect.Type{}
	for gvk, t := range scheme.Scheme.AllKnownTypes() {
		metadata, ok := t.FieldByName("ObjectMeta")
		if !ok || gvk.Version == runtime.APIVersionInternal || metadata.Tag.Get("protobuf") == "" {
			continue
		}
		version := gvk.GroupVersion().String()
		kinds[version+" "+gvk.Kind] = t
		visit(t)
	}
	var types []reflect.Type
	for t := range messages {
		types = append(types, t)
	}
	sort.Slice(types, func(a, b int) bool {
		x, y := types[a], types[b]
		return x.Name()+" "+x.PkgPath() < y.Name()+" "+y.PkgPath()
	})
	class := classes(types)
	names, used := map[int]string{}, map[string]int{}
	for _, t := range types {
		if _, ok := names[class[t]]; ok {
			continue
		}
		name := t.Name()
		used[name]++
		if used[name] > 1 {
			name += fmt.Sprint(used[name])
		}
		names[class[t]] = name
	}
	out := bufio.NewWriter(os.Stdout)
	defer out.Flush()
	var list []string
	for kind, t := range kinds {
		name := names[class[t]]
		list = append(list, kind+" "+name)
	}
	sort.Strings(list)
	fmt.Fprintln(out, "Kubernetes", release()+"\n")
	fmt.Fprintln(out, strings.Join(list, "\n")+"\n")
	done := map[int]bool{}
	var lines []string
	for _, t := range types {
		if done[class[t]] {
			continue
		}
		done[class[t]] = true
		line := names[class[t]]
		for _, f := range messages[t].fields {
			line += " " + f.before + f.kind
			if f.of != nil {
				line += names[class[f.of]]
			}
		}
		lines = append(lines, line)
	}
	sort.Strings(lines)
	fmt.Fprintln(out, strings.Join(lines, "\n"))
}

// release is that of the libraries, whose version v0.37.4 belongs to Kubernetes 1.37.4.
func release() string {
	build, _ := debug.ReadBuildInfo()
	for _, module := range build.Deps {
		if module.Path == "k8s.io/api" {
			return "1." + strings.TrimPrefix(module.Version, "v0.")
		}
	}
	panic("k8s.io/api is not among the modules")
}

// classes numbers the types so that those with the same fields have one number: most versions of a type differ
// little.
func classes(types []reflect.Type) map[reflect.Type]int {
	class := map[reflect.Type]int{}
	for count := 1; ; {
		seen, next := map[string]int{}, map[reflect.Type]int{}
		for _, t := range types {
			text := fmt.Sprint(class[t])
			for _, f := range messages[t].fields {
				text += fmt.Sprint(" ", f.before, f.kind, class[f.of])
			}
			if _, ok := seen[text]; !ok {
				seen[text] = len(seen)
			}
			next[t] = seen[text]
		}
		class = next
		if len(seen) == count {
			return class
		}
		count = len(seen)
	}
}

// objects reads objects behind lines of three dashes: YAML, a line of three dots, and the stored bytes. It writes
// both anew from the YAML.
func objects() {
	text, _ := io.ReadAll(os.Stdin)
	for i, object := range strings.Split(string(text), "---\n") {
		if i == 0 {
			fmt.Print(object)
			continue
		}
		object, _, _ = strings.Cut(object, "\n...\n")
		manifest, err := yaml.YAMLToJSON([]byte(object))
		check(err)
		decoded, kind, err := scheme.Codecs.UniversalDeserializer().Decode(manifest, nil, nil)
		check(err)
		storage := protobuf.NewSerializer(scheme.Scheme, scheme.Scheme)
		var stored bytes.Buffer
		check(storage.Encode(decoded, &stored))
		decoded, _, err = storage.Decode(stored.Bytes(), nil, nil)
		check(err)
		decoded.GetObjectKind().SetGroupVersionKind(*kind)
		if set, ok := decoded.(*apps.StatefulSet); ok {
			// As a server does when it reads the object.
			for i := range set.Spec.VolumeClaimTemplates {
				set.Spec.VolumeClaimTemplates[i].TypeMeta = meta.TypeMeta{APIVersion: "v1", Kind: "PersistentVolumeClaim"}
			}
		}
		printed, err := yaml.Marshal(decoded)
		check(err)
		fmt.Printf("---\n%s...\n", printed)
		for line := base64.StdEncoding.EncodeToString(stored.Bytes()); line != ""; {
			length := min(len(line), 100)
			fmt.Println(line[:length])
			line = line[length:]
		}
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
