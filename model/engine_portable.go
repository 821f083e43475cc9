//go:build !(onednn && cgo)

package model

// withoutONEDNN is appended to messages in builds without oneDNN.
const withoutONEDNN = "; built without onednn (-tags onednn)"

func onednnEngines() []builtin { return nil }
