apiVersion: v2
name: shop
description: The chart that the scripts of promise 16 install.
version: 0.1.0
