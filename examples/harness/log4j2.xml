<?xml version="1.0" encoding="UTF-8"?>
<!-- Warnings go to standard output, which a failed run shows. The file has the full log. -->
<Configuration status="WARN">
  <Appenders>
    <Console name="console">
      <PatternLayout pattern="[%d] %p %m (%c{1})%n%throwable{4}"/>
    </Console>
    <File name="file" fileName="${sys:example.log}">
      <PatternLayout pattern="[%d] %p %m (%c{1})%n"/>
    </File>
  </Appenders>
  <Loggers>
    <!-- It warns of every attempt to connect to a node that is down. -->
    <Logger name="org.apache.kafka.clients.NetworkClient" level="INFO" additivity="false">
      <AppenderRef ref="file"/>
    </Logger>
    <Root level="INFO">
      <AppenderRef ref="console" level="WARN"/>
      <AppenderRef ref="file"/>
    </Root>
  </Loggers>
</Configuration>
