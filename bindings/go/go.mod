module github.com/fencelock/fencelock/bindings/go

go 1.27.0
