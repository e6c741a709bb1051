module coracle.invalid/client

go 1.27
