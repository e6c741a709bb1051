module coracle.invalid/examples/web_service

go 1.27

require coracle.invalid/client v0.1.8

replace coracle.invalid/client => ../../clients/go
