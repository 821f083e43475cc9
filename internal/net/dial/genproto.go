//go:build gomod

package dial

// Gorgonia requires a version of genproto from 2021, which still contains the packages that gRPC
// now takes from genproto/googleapis/rpc. In a Go workspace, their imports would be ambiguous. This
// import is never compiled; it keeps a version from after the split in go.mod.
import _ "google.golang.org/genproto/protobuf/field_mask"
