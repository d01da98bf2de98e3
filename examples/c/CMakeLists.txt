cmake_minimum_required(VERSION 3.10)
project(quickstart C CXX)
set(use_prov_client OFF CACHE BOOL "")
set(skip_samples ON CACHE BOOL "")
# The SDK code causes warnings in newer compilers.
set(warnings_as_errors OFF CACHE BOOL "")
add_subdirectory(azure-iot-sdk-c)
add_executable(quickstart quickstart.c)
target_include_directories(quickstart PRIVATE
    ${CMAKE_BINARY_DIR} ${MACRO_UTILS_INC_FOLDER} ${UAMQP_INC_FOLDER} ${IOTHUB_SERVICE_CLIENT_INC_FOLDER})
target_link_libraries(quickstart iothub_client iothub_client_mqtt_transport iothub_service_client uamqp)
