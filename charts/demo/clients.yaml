# The clients of the demo. Those of logss refresh their metadata every 5 s instead of every 5 minutes, to find new partitions soon.
---
# Writes 100 orders per second for 75 seconds in every four minutes, and otherwise 25.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  selector:
    matchLabels:
      app: shop
  template:
    metadata:
      labels:
        app: shop
    spec:
      terminationGracePeriodSeconds: 10
      containers:
        - name: shop
          image: millrace:0.1.0
          imagePullPolicy: IfNotPresent
          env:
            - name: MILLRACE_BOOTSTRAP_SERVER
              value: main-bootstrap:9092
          command:
            - sh
            - -c
            - |
              order() {
                for second in $(seq "$2"); do
                  seq "$1" | sed "s|.*|{\"order\": \"$second-&\", \"article\": \"notebook\", \"quantity\": 1}|"
                  sleep 1
                done
              }
              exec millrace produce orders -X batch.size=512 < <(while order 100 75 && order 25 165; do :; done)
---
# Like store-logs.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ship-orders
spec:
  selector:
    matchLabels:
      app: ship-orders
  template:
    metadata:
      labels:
        app: ship-orders
    spec:
      terminationGracePeriodSeconds: 10
      containers:
        - name: ship-orders
          image: millrace:0.1.0
          imagePullPolicy: IfNotPresent
          env:
            - name: MILLRACE_BOOTSTRAP_SERVER
              value: main-bootstrap:9092
          command:
            - sh
            - -c
            - |
              ship() {
                while for record in $(seq 25); do read -r line || return; done; do sleep 0.5; done
              }
              exec millrace consume orders --group ship-orders --from-beginning --format "%v$(printf %500s)\n" \
                -X fetch.max.bytes=2048 > >(ship)
---
# Writes 80 log lines per second in the first minute, and then 120.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: producer
spec:
  selector:
    matchLabels:
      app: producer
  template:
    metadata:
      labels:
        app: producer
    spec:
      terminationGracePeriodSeconds: 10
      containers:
        - name: producer
          image: millrace:0.1.0
          imagePullPolicy: IfNotPresent
          env:
            - name: MILLRACE_BOOTSTRAP_SERVER
              value: main-bootstrap:9092
          command:
            - sh
            - -c
            - |
              log() {
                for second in $(seq "$2"); do
                  seq "$1" | sed "s|.*|{\"level\": \"INFO\", \"path\": \"/orders/&\", \"status\": 200, \"second\": $second}|"
                  sleep 1
                done
              }
              exec millrace produce logss -X metadata.max.age.ms=5000 -X batch.size=2048 < <(log 80 60; while log 120 600; do :; done)
---
# Reads as fast as it can.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: parse-logs
spec:
  selector:
    matchLabels:
      app: parse-logs
  template:
    metadata:
      labels:
        app: parse-logs
    spec:
      terminationGracePeriodSeconds: 10
      containers:
        - name: parse-logs
          image: millrace:0.1.0
          imagePullPolicy: IfNotPresent
          env:
            - name: MILLRACE_BOOTSTRAP_SERVER
              value: main-bootstrap:9092
          command:
            - sh
            - -c
            - |
              exec millrace consume logss --group parse-logs --from-beginning -X metadata.max.age.ms=5000 >/dev/null
---
# Each member reads about 50 records per second. There is no `replicas`, because the operator sets it.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: store-logs
spec:
  selector:
    matchLabels:
      app: store-logs
  template:
    metadata:
      labels:
        app: store-logs
    spec:
      terminationGracePeriodSeconds: 10
      containers:
        - name: store-logs
          image: millrace:0.1.0
          imagePullPolicy: IfNotPresent
          env:
            - name: MILLRACE_BOOTSTRAP_SERVER
              value: main-bootstrap:9092
          command:
            - sh
            - -c
            - |
              store() {
                while for record in $(seq 25); do read -r line || return; done; do sleep 0.5; done
              }
              # The padding fills the pipe with few records. With small fetches as well, the consumer cannot read far ahead.
              exec millrace consume logss --group store-logs --from-beginning --format "%v$(printf %500s)\n" \
                -X metadata.max.age.ms=5000 -X fetch.max.bytes=2048 > >(store)
---
# Adds 300 jobs to the queue every four minutes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: uploader
spec:
  selector:
    matchLabels:
      app: uploader
  template:
    metadata:
      labels:
        app: uploader
    spec:
      terminationGracePeriodSeconds: 10
      containers:
        - name: uploader
          image: millrace:0.1.0
          imagePullPolicy: IfNotPresent
          env:
            - name: MILLRACE_BOOTSTRAP_SERVER
              value: main-bootstrap:9092
          command:
            - sh
            - -c
            - |
              exec millrace produce uploads < <(while seq 300 | sed 's|.*|photo-&.png|'; do sleep 240; done)
---
# Each worker does two jobs per second. The operator sets `replicas`, to zero while the queue is empty.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: thumbnails
spec:
  selector:
    matchLabels:
      app: thumbnails
  template:
    metadata:
      labels:
        app: thumbnails
    spec:
      terminationGracePeriodSeconds: 10
      containers:
        - name: thumbnails
          image: millrace:0.1.0
          imagePullPolicy: IfNotPresent
          env:
            - name: MILLRACE_BOOTSTRAP_SERVER
              value: main-bootstrap:9092
          args: [consume, uploads, --queue, thumbnails, --exec, 'read -r job; sleep 0.5; echo "made a thumbnail of $job"']
