package model

import (
	"os"
	"testing"

	"github.com/dptune/dpt/model/modeltest"
)

// tinyModel is the directory of a model of a few layers.
var tinyModel string

func TestMain(m *testing.M) { os.Exit(modeltest.Main(m, &tinyModel)) }
