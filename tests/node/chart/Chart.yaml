apiVersion: v2
name: web
version: 0.1.0
description: A web server with a Job and a test, for the real node.
